//! The resolver of peers, remote handles and buckets.
//!
//! Each use of a name begins a lookup, unless one is running. The lookup has a thread of its own, and continues after its
//! callers have given up. So a name server that answers after 5 s still helps the next attempt, and one that never answers
//! holds one thread for each name.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::sync::watch;

/// The longest useful wait for a lookup. The system asks its second name server after 5 s, and its third after 10 s.
pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// The time after which a lookup counts as slow. Callers then use the last addresses.
const SLOW: Duration = Duration::from_millis(100);
/// The most names that a resolver keeps. A further one displaces the one that was not used for longest.
const NAMES_MAX: usize = 2_048;
/// The most lookups that run at once.
const LOOKUPS_MAX: usize = 128;
/// The most addresses that are kept for one name.
const ADDRESSES_MAX: usize = 2_048;

/// Why a name has no addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the DNS lookup of {name} {outcome}")]
pub struct LookupError {
    name: String,
    outcome: String,
}

impl From<LookupError> for io::Error {
    fn from(error: LookupError) -> Self {
        Self::other(error)
    }
}

/// The addresses of a name with port 0, or why it has none.
type Outcome = Result<Vec<SocketAddr>, String>;

/// Asks the system. Blocks.
type System = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

#[derive(Debug)]
struct Name {
    /// The addresses of the last lookup that has found any.
    known: Vec<SocketAddr>,
    running: Option<Lookup>,
    used_at: Instant,
}

#[derive(Clone, Debug)]
struct Lookup {
    began: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

/// Looks names up, and keeps their last addresses. Clones share them.
#[derive(Clone)]
pub struct Resolver {
    names: Arc<Mutex<HashMap<String, Name>>>,
    system: Arc<System>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Default for Resolver {
    fn default() -> Self {
        Self::over(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl Resolver {
    /// Returns a resolver that asks this function in place of the system. The function may block.
    pub fn over(system: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Self {
        Self {
            names: Arc::default(),
            system: Arc::new(system),
        }
    }

    /// Returns the present addresses of `host:port`, and never earlier ones.
    ///
    /// # Errors
    ///
    /// If the lookup fails, or takes longer than [`LOOKUP_TIMEOUT`].
    pub async fn look_up(&self, address: &str) -> Result<Vec<SocketAddr>, LookupError> {
        let (host, port) = split(address)?;
        let found = match literal(host) {
            Some(found) => found,
            None => wait(host, self.begin(host)?.0, LOOKUP_TIMEOUT).await?,
        };
        Ok(with_port(found, port))
    }

    /// Returns the addresses of `host:port`: the last ones if the lookup is slow or fails.
    ///
    /// # Errors
    ///
    /// If the name has had no addresses yet, and its lookup fails or takes longer than `limit`.
    pub async fn addresses(&self, address: &str, limit: Duration) -> Result<Vec<SocketAddr>, LookupError> {
        let (host, port) = split(address)?;
        Ok(with_port(self.addresses_of_host(host, limit).await?, port))
    }

    /// Does the same for a host without a port. The addresses have port 0.
    ///
    /// # Errors
    ///
    /// As [`Resolver::addresses`].
    pub async fn addresses_of_host(
        &self,
        host: &str,
        limit: Duration,
    ) -> Result<Vec<SocketAddr>, LookupError> {
        if let Some(found) = literal(host) {
            return Ok(found);
        }
        match self.begin(host) {
            Ok((lookup, false)) => wait(host, lookup, limit).await,
            Ok((lookup, true)) => {
                let left = SLOW.saturating_sub(lookup.began.elapsed());
                let found = wait(host, lookup, left.min(limit)).await;
                found.or_else(|error| self.known(host).ok_or(error))
            }
            Err(error) => self.known(host).ok_or(error),
        }
    }

    /// Waits until a host has had addresses. A client calls this first, so that the first lookup of a name does not use up the
    /// time for a connection.
    ///
    /// # Errors
    ///
    /// As [`Resolver::addresses`].
    pub async fn prepare(&self, host: &str, limit: Duration) -> Result<(), LookupError> {
        match self.known(host) {
            Some(_) => Ok(()),
            None => self.addresses_of_host(host, limit).await.map(drop),
        }
    }

    fn known(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let names = self.names.lock();
        Some(names.get(host)?.known.clone()).filter(|known| !known.is_empty())
    }

    /// Returns the running lookup of a name, or a new one. Also returns whether the name has had addresses.
    fn begin(&self, host: &str) -> Result<(Lookup, bool), LookupError> {
        let mut names = self.names.lock();
        let running = names.get(host).and_then(|name| name.running.clone());
        let lookup = match running {
            Some(lookup) => lookup,
            None if names.values().filter(|name| name.running.is_some()).count() >= LOOKUPS_MAX => {
                return Err(failed(
                    host,
                    format!("cannot begin: {LOOKUPS_MAX} others have no answer yet"),
                ));
            }
            None => self.spawn(host)?,
        };
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let idle = names.iter().filter(|(_, name)| name.running.is_none());
            let oldest = idle
                .min_by_key(|(_, name)| name.used_at)
                .map(|(host, _)| host.clone());
            oldest.and_then(|oldest| names.remove(&oldest));
        }
        let name = names.entry(host.to_owned()).or_insert_with(|| Name {
            known: Vec::new(),
            running: None,
            used_at: lookup.began,
        });
        (name.running, name.used_at) = (Some(lookup.clone()), Instant::now());
        Ok((lookup, !name.known.is_empty()))
    }

    /// Starts the thread of a lookup. It records its outcome only after the caller has released the names.
    fn spawn(&self, host: &str) -> Result<Lookup, LookupError> {
        let (sender, outcome) = watch::channel(None);
        let (resolver, name) = (self.clone(), host.to_owned());
        let work = move || {
            let outcome = match (resolver.system)(&name) {
                Ok(found) if found.is_empty() => Err("has found no address".to_owned()),
                Ok(found) => Ok(found.into_iter().take(ADDRESSES_MAX).collect::<Vec<_>>()),
                Err(error) => Err(format!("has failed: {error}")),
            };
            if let Some(name) = resolver.names.lock().get_mut(&name) {
                name.running = None;
                if let Ok(found) = &outcome {
                    name.known.clone_from(found);
                }
            }
            sender.send_replace(Some(outcome));
        };
        let thread = std::thread::Builder::new().name("concord-dns".to_owned());
        let spawned = thread.spawn(work);
        spawned.map_err(|error| failed(host, format!("cannot begin: {error}")))?;
        let began = Instant::now();
        Ok(Lookup { began, outcome })
    }
}

#[cfg(feature = "reqwest")]
impl reqwest::dns::Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        let resolver = self.clone();
        Box::pin(async move {
            let found = resolver.addresses_of_host(name.as_str(), LOOKUP_TIMEOUT).await?;
            Ok(Box::new(found.into_iter()) as reqwest::dns::Addrs)
        })
    }
}

async fn wait(host: &str, mut lookup: Lookup, limit: Duration) -> Result<Vec<SocketAddr>, LookupError> {
    let ended = async { lookup.outcome.wait_for(Option::is_some).await.ok()?.clone() };
    let outcome = tokio::time::timeout(limit, ended).await.ok().flatten();
    let outcome = outcome.unwrap_or_else(|| Err(format!("has no answer after {} ms", limit.as_millis())));
    outcome.map_err(|outcome| failed(host, outcome))
}

fn failed(host: &str, outcome: String) -> LookupError {
    let name = host.to_owned();
    LookupError { name, outcome }
}

fn split(address: &str) -> Result<(&str, u16), LookupError> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| failed(address, "needs host:port".to_owned()))
}

/// Returns the address of a host that needs no lookup.
fn literal(host: &str) -> Option<Vec<SocketAddr>> {
    let plain = host.parse().ok().map(|ip: IpAddr| SocketAddr::new(ip, 0));
    let in_brackets = || host.starts_with('[').then(|| format!("{host}:0").parse().ok())?;
    plain.or_else(in_brackets).map(|address| vec![address])
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    for address in &mut addresses {
        address.set_port(port);
    }
    addresses
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// Returns a resolver whose lookups wait for the next answer of the test. `None` is a failure.
    fn scripted() -> (Resolver, mpsc::Sender<Option<&'static str>>) {
        let (answers, next) = mpsc::channel::<Option<&'static str>>();
        let next = Mutex::new(next);
        let resolver = Resolver::over(move |_| match next.lock().recv() {
            Ok(Some(ip)) => Ok(vec![SocketAddr::new(ip.parse().unwrap(), 0)]),
            Ok(None) | Err(_) => Err(io::Error::other("no name server answers")),
        });
        (resolver, answers)
    }

    fn shown(found: Result<Vec<SocketAddr>, LookupError>) -> String {
        found.map_or_else(|error| error.to_string(), |found| found[0].to_string())
    }

    #[tokio::test]
    async fn a_lookup_continues_after_its_caller_has_given_up() {
        let (resolver, answers) = scripted();
        for _ in 0..3 {
            assert_eq!(
                shown(resolver.addresses("db:7", Duration::ZERO).await),
                "the DNS lookup of db has no answer after 0 ms"
            );
        }
        // One answer suffices, because all callers have shared one lookup.
        answers.send(Some("10.0.0.1")).unwrap();
        assert_eq!(shown(resolver.addresses("db:7", LONG).await), "10.0.0.1:7");
    }

    #[tokio::test]
    async fn the_last_addresses_serve_while_lookups_hang_or_fail() {
        let (resolver, answers) = scripted();
        answers.send(Some("10.0.0.1")).unwrap();
        resolver.prepare("db", LONG).await.unwrap();
        assert_eq!(shown(resolver.addresses("db:8", LONG).await), "10.0.0.1:8");
        let (present, ()) =
            tokio::join!(biased; resolver.look_up("db:8"), async { answers.send(None).unwrap() });
        assert_eq!(
            shown(present),
            "the DNS lookup of db has failed: no name server answers"
        );
        answers.send(Some("10.0.0.2")).unwrap();
        assert_eq!(shown(resolver.look_up("db:8").await), "10.0.0.2:8");
        drop(answers);
        assert_eq!(shown(resolver.addresses("db:9", LONG).await), "10.0.0.2:9");
    }

    #[tokio::test]
    async fn addresses_need_no_lookup_and_the_number_of_lookups_is_bounded() {
        let (resolver, _answers) = scripted();
        for number in 0..LOOKUPS_MAX {
            resolver
                .prepare(&format!("n{number}"), Duration::ZERO)
                .await
                .unwrap_err();
        }
        assert!(shown(resolver.addresses("last:1", LONG).await).contains("cannot begin"));
        for address in ["10.0.0.1:7", "[fd00::1]:7", "[fe80::1%2]:7"] {
            assert_eq!(shown(resolver.addresses(address, LONG).await), address);
        }
    }
}
