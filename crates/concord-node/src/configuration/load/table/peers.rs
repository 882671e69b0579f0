//! The rows for the connections between nodes, and for all certificates.

use crate::configuration::config::{PeerConfig, Start};
use crate::configuration::load::raw::Raw;
use crate::configuration::load::shown::Shown;
use crate::configuration::load::values::Values;

rows! {
    "peers.listen": text => (node.peers?.listen),
        "host:port of the listener for other nodes";
    "peers.listen_also": list => (node.peers?.listen_also),
        "further addresses at which the node listens for other nodes";
    "peers.advertise": text => (node.peers?.advertise),
        "host:port at which other nodes reach this one";
    "peers.seeds": list, shown as seeds,
        "peer addresses of the nodes that form the cluster, or one DNS name for all of them; the same on each node";
    "peers.join": text, shown as join,
        "peer address of a member whose cluster this node asks to join";
    "peers.wait": boolean, shown as |values| (peers(values)?.start == Start::Wait).then_some(Raw::Bool(true)),
        "wait until an administrator adds this node to a cluster";
    "peers.learner": boolean => (node.peers?.learner),
        "after joining a cluster, stay a learner until an administrator promotes this node";
    "peers.members_only": boolean => (node.peers?.members_only),
        "let a new node join only after `etcdctl member add` has announced its address";
    "peers.replica": boolean => (node.peers?.replica),
        "join as a read replica, which serves clients but never votes; the data directory then stays that of a replica";
    "peers.discover": boolean, shown as discover,
        "join the cluster of a member that gossip finds";
    "peers.expect": members, shown as expect,
        "number of nodes that form a new cluster; they find each other by a DNS name in `peers.seeds`, or by multicast if there are no seeds. Later nodes join the cluster";
    "peers.multicast_group": multicast_group => (node.peers?.gossip?.group),
        shown if |values| peers(values).and_then(PeerConfig::expected_members).is_some(),
        "IPv4 address and UDP port of the multicast group for `peers.expect`";
    "peers.gossip.listen": text => (node.peers?.gossip?.listen),
        "host:port (UDP) for gossip, by which nodes find a cluster";
    "peers.gossip.seeds": list => (node.peers?.gossip?.seeds),
        shown as |values| Some(Raw::List(peers(values)?.gossip.as_ref()?.seeds.clone())),
        "host:port (UDP) of other nodes with gossip; a host name stands for all of its addresses";
    "peers.secret": secret => (node.peers?.secret),
        "secret that only the nodes of the cluster share, 16 bytes or more";
    "peers.secret_file": path,
        "file with the secret, instead of `peers.secret`";
    "peers.second_secret_file": path,
        "file with a second secret that the node accepts while the cluster changes its secret; the file may be missing or empty";
    "peers.secret_required": boolean => (node.peers?.secret_required),
        "require a cluster secret. Without a secret, only a certificate authenticates a peer; without TLS either, every program that reaches `peers.listen` is accepted";
    "peers.plaintext": boolean => (node.peers?.plaintext),
        "in the profile `prod`, accept peers without TLS from other machines";
    "peers.tls.certificate": path => (node.peers?.tls?.certificate),
        "PEM file with this node's certificate, followed by its chain; peers must then use mutual TLS";
    "peers.tls.key": path => (node.peers?.tls?.key),
        "PEM file with the private key of that certificate";
    "peers.tls.ca": path => (node.peers?.tls?.ca),
        "PEM file with the authorities that issue the certificates of the other nodes";
    "peers.tls.node_ids": boolean => (node.peers?.tls_rules.node_ids), shown if has_tls,
        "require that a peer's certificate names its node id. With `false`, the node accepts every certificate from `peers.tls.ca` that is valid for both servers and clients";
    "peers.tls.allowed_names": list => (node.peers?.tls_rules.allowed_names), shown if has_tls,
        "accept a peer's certificate only if its common name is in this list";
    "peers.tls.allowed_hosts": list => (node.peers?.tls_rules.allowed_hosts), shown if has_tls,
        "accept a peer's certificate only if it is valid for one of these host names or addresses";
    "peers.tls.check_host": boolean => (node.peers?.tls_rules.check_host), shown if has_tls,
        "if a peer's certificate names no node id, require that it is valid for the host that this node connects to";
    "peers.tls.check_source": boolean => (node.peers?.tls_rules.check_source), shown if has_tls,
        "if a peer's certificate names hosts but no node id, require that it is valid for the address that the peer connects from";
    "peers.tls.revocations": path => (node.peers?.tls_rules.revocations),
        "PEM or DER file with revocation lists for the certificates of peers";
    "peers.tls.outgoing_certificate": path => (node.peers?.tls_rules.outgoing_certificate),
        "PEM file with the certificate for connections that this node opens";
    "peers.tls.outgoing_key": path => (node.peers?.tls_rules.outgoing_key),
        "PEM file with the private key of that certificate";
    "peers.tls.ca_required": boolean => (node.peers?.tls_rules.ca_required), shown if has_tls,
        "require `peers.tls.ca`. With `false` and without that file, connections are encrypted, but every certificate is accepted";

    "tls.private_keys": boolean, shown as |values| values.tls_rules()?.private_keys.shown(),
        "reject a key file that other users can read";
    "tls.reload_interval": duration => (node.tls_reload_interval), shown if |values| values.tls_rules().is_some(),
        "how often the node checks the certificate files and loads new ones";
}

fn peers(values: &Values) -> Option<&PeerConfig> {
    values.node.peers.as_ref()
}

fn has_tls(values: &Values) -> bool {
    peers(values).is_some_and(|peers| peers.tls.is_some())
}

fn seeds(values: &Values) -> Option<Raw> {
    let Start::Seeds(seeds) = &peers(values)?.start else {
        return None;
    };
    seeds.shown()
}

fn join(values: &Values) -> Option<Raw> {
    let Start::Join(address) = &peers(values)?.start else {
        return None;
    };
    address.shown()
}

fn expect(values: &Values) -> Option<Raw> {
    let peers = peers(values)?;
    peers.founders.or(peers.expected_members()).shown()
}

fn discover(values: &Values) -> Option<Raw> {
    let peers = peers(values)?;
    (peers.start == Start::Discover && peers.expected_members().is_none()).then_some(Raw::Bool(true))
}
