//! Translates the URLs of clients and peers.

use super::{IMPLIED, Translation, members};
use crate::etcd::flags::{Flags, Value};
use crate::etcd::values::{Url, bound, urls};

/// Returns the peer URLs that the flags give this member. Empty: they give none.
pub(in crate::etcd) fn flagged_peer_urls(flags: &Flags) -> Result<Vec<Url>, String> {
    let own = urls(flags.get("initial-advertise-peer-urls"))?;
    let listed = members(flags.get("initial-cluster"))?.remove(flags.text("name").unwrap_or("default"));
    Ok(listed.filter(|_| own.is_empty()).unwrap_or(own))
}

/// Returns the URLs to listen at for peers. The first one fits the advertised URL best, and decides the scheme.
pub(super) fn peer_listeners(flags: &Flags) -> Result<Vec<Url>, String> {
    let mut listening = urls(flags.get("listen-peer-urls"))?;
    if listening.is_empty() {
        listening.push(Url::local("2380"));
    }
    listening.sort_by_key(|url| !url.is_secure);
    if let Some(own) = flagged_peer_urls(flags)?.first() {
        listening.sort_by_key(|url| {
            (
                url.bound() != own.bound(),
                url.port != own.port,
                !url.is_unspecified(),
            )
        });
    }
    Ok(listening)
}

impl Translation {
    pub(super) fn clients(&mut self, flags: &Flags) -> Result<(), String> {
        let (listen, metrics) = (flags.get("listen-client-urls"), flags.get("listen-metrics-urls"));
        let (mut for_clients, mut for_metrics) = (urls(listen)?, urls(metrics)?);
        if for_clients.is_empty() {
            for_clients.push(Url::local("2379"));
        }
        let for_http = urls(flags.get("listen-client-http-urls"))?;
        match flags.text("enable-grpc-gateway") {
            // etcd serves no keys there, so these URLs may have less protection.
            Some("false") => for_metrics.extend(for_http),
            Some(_) | None => for_clients.extend(for_http),
        }
        self.copy(flags.get("enable-grpc-gateway"), "etcd.gateway");
        self.set_list(listen, "etcd.listen_urls", &bound(&for_clients));
        self.set_list(metrics, "etcd.metrics_urls", &bound(&for_metrics));
        let advertised = flags.get("advertise-client-urls");
        self.set_list(advertised, "etcd.client_urls", &urls(advertised)?);
        if let Some(value) = flags.get("metrics") {
            self.set(value, "etcd.metrics_durations", value.text == "extensive");
        }
        for url in for_clients
            .iter()
            .filter(|url| !url.is_secure && flags.is_on("client-cert-auth"))
        {
            self.notes.push(format!(
                "clients at {url} need no certificate, because its scheme has no TLS"
            ));
        }
        Ok(())
    }

    pub(super) fn peers(&mut self, flags: &Flags, name: &str) -> Result<(), String> {
        let (listen, advertise) = (
            flags.get("listen-peer-urls"),
            flags.get("initial-advertise-peer-urls"),
        );
        let mut members = members(flags.get("initial-cluster"))?;
        let (mut listening, mut own) = (peer_listeners(flags)?, flagged_peer_urls(flags)?);
        if own.is_empty() {
            own.clone_from(&listening);
        }
        let (Some(chosen), Some(first)) = (listening.first().cloned(), own.first().cloned()) else {
            return Ok(());
        };
        if members.is_empty() {
            members.insert(name.to_owned(), own.clone());
        }
        self.set_list(advertise, "etcd.peer_urls", &own);
        let reached = || {
            members
                .values()
                .filter_map(|urls| urls.first())
                .chain([&first, &chosen])
        };
        if members.len() > 1 && reached().any(Url::is_file) {
            return Err(
                "members cannot reach each other by Unix sockets: give them peer URLs with 127.0.0.1"
                    .to_owned(),
            );
        }
        if chosen.is_file() {
            self.notes.push(format!(
                "this member does not listen for peers, because {chosen} is a Unix socket"
            ));
            return Ok(());
        }
        for url in listening.extract_if(.., |url| url.is_file() || url.is_secure != chosen.is_secure) {
            self.notes.push(format!(
                "the peer URL {url} is ignored: it has another scheme than {chosen}"
            ));
        }
        let mut addresses = bound(&listening).into_iter().map(|url| url.address());
        let source = |value: Option<&Value>| value.map_or(IMPLIED, |value| &value.source).to_owned();
        self.overrides
            .set(&source(listen), "peers.listen", addresses.next());
        self.set_list(listen, "peers.listen_also", &addresses.collect::<Vec<_>>());
        let address = match first.port.as_str() {
            // Tests start a single member at a free port. It advertises the bound address if that has a host.
            "0" | "" => chosen.is_unspecified().then(|| Url::local("2380").address()),
            _ => Some(first.reached()),
        };
        self.overrides.set(&source(advertise), "peers.advertise", address);
        self.cluster(flags, name, &members, own)?;
        // With data, these flags may be older than the change to TLS.
        if let Some(other) = reached().find(|url| url.is_secure != chosen.is_secure) {
            self.first_id = Err(format!(
                "all peer URLs must have the same scheme, but there are {chosen} and {other}"
            ));
        }
        Ok(())
    }
}
