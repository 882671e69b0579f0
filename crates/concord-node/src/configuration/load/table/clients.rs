//! The rows for the identity of a node, authentication, and the listeners for clients.

use crate::configuration::config::{AuthMode, Profile, RootToken};
use crate::configuration::load::raw::Raw;
use crate::configuration::load::shown::Shown;
use crate::configuration::load::values::Values;

rows! {
    "profile": choice<Profile> => (node.profile),
        "`dev` or `prod`; `prod` has other defaults, and rejects unsafe settings";
    "data_dir": path => (node.data_dir),
        "directory of the log, snapshots and identity";
    "node_id": node_id => (node.node_id),
        "id of this node, 1 or more";
    "request_timeout": duration => (node.request_timeout),
        "time limit of an operation that has no timeout of its own";
    "own_thread": boolean => (node.own_thread),
        "run the node on one thread of its own, outside the runtime of the program that embeds it";
    "shared": boolean => (node.shared),
        "let other processes of this machine, and `concord --dir`, use the data directory at the same time";
    "declared": boolean => (node.is_declared),
        "replace the backups and the audit log that the data directory has recorded, also by fewer settings or by none; a settings file and peers imply this";

    "auth.mode": choice<AuthMode> => (node.auth),
        "`on`: each request needs a token, which determines its permissions. `off`: every client that reaches a listener may do everything, unless `etcdctl auth enable` has run";
    "auth.root_token_file": path, shown as root_token_file,
        "file with the root token; the first start reads it, or creates it if it does not exist";
    "auth.recover_root": boolean => (node.recover_root),
        "make the root token an administrator at the start, even if other administrators exist; set it for one start, after all credentials were lost";
    "auth.certificates": boolean => (auth_by_certificate),
        "authenticate a client that sends no token by its certificate, as the token whose name is the certificate's common name; needs `http.tls.client_ca`";
    "auth.bcrypt_cost": cost => (node.bcrypt_cost),
        "bcrypt cost for new passwords, 4 to 16; each step doubles the time of a login";
    "auth.shared_leases": boolean => (node.shared_leases),
        "use etcd's rules for leases: every token can create leases, and can renew or attach keys to another token's lease if it may write all keys of that lease; does not apply to tenants";

    "http.enabled": boolean => (serves_http),
        "serve HTTP";
    "http.listen": text => (clients?.listen), shown if |values| values.serves_http,
        "host:port of the HTTP listener";
    "http.plaintext": boolean => (clients?.plaintext),
        "in the profile `prod`, accept HTTP without TLS from other machines";
    "http.connections_max": count => (clients?.connections_max),
        "limit of open HTTP connections; the node lowers it if its limit of open files is too low";
    "http.header_timeout": duration => (clients?.header_timeout),
        "time limit for a client to complete the TLS handshake, and to send the headers of a request";
    "http.idle_timeout": duration => (clients?.idle_timeout),
        "how long an HTTP/1 connection may stay open without a request; set it above the idle timeout of your load balancer";
    "http.drain": duration => (clients?.drain),
        "how long a stopping node continues to serve while `/ready` fails, so that load balancers can remove it; at most 5m";
    "http.body_bytes_max": size => (clients?.body_bytes_max), shown if |values| values.serves_http,
        "largest request body";
    "http.in_flight_bytes_max": size => (clients?.in_flight_bytes_max),
        "memory for request bodies, large answers and clients without a token, on the HTTP and etcd ports together";
    "http.allowed_hosts": list => (clients?.allowed_hosts), shown as allowed_hosts,
        "host names by which clients may address this node, besides IP addresses and localhost; `*.example` stands for all names below example";
    "http.allowed_origins": list => (clients?.allowed_origins), shown if |values| values.serves_http,
        "origins whose web pages may use this node (CORS), such as `https://app.example`";
    "http.docs": boolean => (clients?.docs), shown if |values| values.serves_http,
        "serve the Swagger UI at /docs";
    "http.console": boolean => (clients?.console), shown if |values| values.serves_http,
        "serve the web console at /console";
    "http.tls.certificate": path => (clients?.tls?.certificate),
        "PEM file with the certificate of the HTTP listener, followed by its chain; the listener then accepts only HTTPS";
    "http.tls.key": path => (clients?.tls?.key),
        "PEM file with the private key of that certificate";
    "http.tls.client_ca": path => (clients?.tls?.ca),
        "PEM file with certificate authorities; each client must present a certificate that one of them issued";
    "http.tls.allowed_names": list => (clients?.tls_rules.client_names),
        "accept a client's certificate only if its common name is in this list";
    "http.tls.allowed_hosts": list => (clients?.tls_rules.client_hosts),
        "accept a client's certificate only if it is valid for one of these host names or addresses";
    "http.tls.revocations": path => (clients?.tls_rules.revocations),
        "PEM or DER file with revocation lists for the certificates of clients";
    "http.tls.cipher_suites": cipher_suites => (clients?.tls_rules.tls12_suites), shown as cipher_suites,
        "IANA names of the cipher suites that clients may use with TLS 1.2, or `none` to require TLS 1.3; only suites with ECDHE and AES-GCM or ChaCha20 are supported";

    "etcd.listen": text => (etcd?.listen),
        shown if |values| values.etcd.iter().all(|etcd| etcd.listen_urls.is_empty()),
        "host:port of the listener for clients of etcd, such as 127.0.0.1:2379; it uses the certificates and limits of HTTP";
    "etcd.advertise": text => (etcd?.advertise),
        "host:port at which clients of etcd reach this node";
    "etcd.listen_urls": list => (etcd?.listen_urls),
        "URLs of listeners for clients of etcd, instead of `etcd.listen`: http://host:port, https://host:port, unix://path or unixs://path; they share `http.connections_max`";
    "etcd.client_urls": list => (etcd?.client_urls),
        "URLs at which clients of etcd reach this node, instead of `etcd.advertise`";
    "etcd.peer_urls": list => (etcd?.peer_urls),
        "peer URLs of this node in etcd's member list";
    "etcd.name": text => (etcd?.name),
        "name of this node in etcd's member list";
    "etcd.members_public": boolean => (etcd?.members_public),
        "show etcd's member list to clients without a token";
    "etcd.version": text => (etcd?.version),
        "version of etcd that the node reports";
    "etcd.metrics_urls": list => (etcd?.metrics_urls),
        "URLs of further listeners that serve only `/health`, `/livez`, `/readyz`, `/version` and `/metrics` of the etcd API";
    "etcd.metrics_durations": boolean => (etcd?.metrics_durations),
        "measure the duration of calls of the etcd API, for the metric `grpc_server_handling_seconds`";
    "etcd.gateway": boolean => (etcd?.gateway),
        "serve the JSON gateway of the etcd API";
    "etcd.builtin_roles": boolean => (etcd?.builtin_roles),
        "let clients of etcd name Concord's built-in roles without a prefix, such as `admin` for `concord:admin`, until they add a role of that name";
    "etcd.watch_progress": duration => (etcd?.watch_progress),
        "how often an idle watch of etcd reports its progress, if its client has set `progress_notify`";
    "etcd.key_bytes_max": size => (etcd?.key_bytes_max),
        "longest key that a client of etcd can write, at most 2 MiB";
    "etcd.request_bytes_max": size => (etcd?.request_bytes_max),
        "largest write request of a client of etcd, at most 32 MiB";
    "etcd.txn_operations_max": count => (etcd?.txn_operations_max),
        "limit of the comparisons or operations in one list of a transaction of etcd";
    "etcd.token_ttl": duration => (etcd?.token_ttl),
        "how long a user stays logged in after its password or its last renewal, on every interface";

    "metrics.listen": text => (metrics_listen),
        "host:port of a listener that serves only `/metrics`, `/health`, `/ready`, `/livez` and `/readyz`, such as 127.0.0.1:9568";
    "metrics.public": boolean => (metrics_public),
        shown if |values| values.metrics_listen.is_some() || values.etcd.is_some(),
        "serve `/metrics` without a token at `metrics.listen` and at the listeners for etcd; the metrics contain names of tenants, but no keys";
    "metrics.plaintext": boolean => (metrics_plaintext), shown if |values| values.metrics_listen.is_some(),
        "use no TLS at `metrics.listen`, for probes that have no client certificate";
}

fn root_token_file(values: &Values) -> Option<Raw> {
    match values.node.root_token.as_ref()? {
        RootToken::File(path) => path.shown(),
        RootToken::Given(_) | RootToken::Saved => None,
    }
}

/// Shows an empty list too, because it differs from no list.
fn allowed_hosts(values: &Values) -> Option<Raw> {
    values.clients.as_ref()?.allowed_hosts.clone().map(Raw::List)
}

fn cipher_suites(values: &Values) -> Option<Raw> {
    let suites = values.clients.as_ref()?.tls_rules.tls12_suites.as_ref()?;
    suites.shown().or_else(|| "none".shown())
}
