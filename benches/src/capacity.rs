//! Measures what a large store costs, on Concord and on etcd: the same client and objects, one store after the other.
//!
//! ```text
//!   options ── parts ── trial ── client ── objects
//!              (steps)  (nodes)  (gRPC)    (keys and values, calculated from their numbers)
//! ```
//!
//! Not here: rates and latencies of small requests, which [`crate::compare`] measures. Memory and written bytes come from
//! `/proc`, so this needs Linux.

mod client;
mod messages;
mod objects;
mod options;
mod parts;
mod trial;
mod usage;

pub use self::options::{CapacityOptions, Part};

use self::trial::Trial;
use crate::compare::program::Program;
use crate::compare::{StoreKind, directory, unless_interrupted};

/// Runs the measurements, and passes each line of the results to `show` as soon as it is known. Returns what failed.
/// After Ctrl-C and similar signals, it ends the stores and removes their data.
///
/// # Errors
///
/// When it cannot begin, or was interrupted.
pub async fn capacity(options: &CapacityOptions, show: &dyn Fn(&str)) -> Result<Vec<String>, String> {
    let directory = directory(options.dir.as_deref())?;
    let mut programs = Vec::new();
    for &kind in &options.stores {
        let named = match kind {
            StoreKind::Concord => options.concord.as_ref(),
            StoreKind::Etcd => options.etcd.as_ref(),
            StoreKind::Redis => return Err("--stores: only concord and etcd can be measured".to_owned()),
        };
        match Program::find(kind, named)? {
            Some(program) => programs.push(program),
            None => show(&format!("{} is not installed: use {}", kind.name(), kind.flag())),
        }
    }
    if programs.is_empty() {
        return Err("nothing to measure".to_owned());
    }
    unless_interrupted(async {
        let mut errors = Vec::new();
        for &part in &options.parts {
            for program in &programs {
                let plan = parts::plan(part, options);
                let title = format!("{}, {}", program.title(), plan.title);
                show(&format!("\n{title}"));
                let measure = async {
                    let trial = Trial::start(program, &plan, &directory, show).await?;
                    parts::measure(part, trial, options).await
                };
                let outcome = tokio::time::timeout(options.time_limit(), measure).await;
                if let Err(error) = outcome.unwrap_or_else(|_| Err("--seconds-max has passed".to_owned())) {
                    show(&format!("  failed: {error}"));
                    errors.push(format!("{title}: {error}"));
                }
            }
        }
        Ok(errors)
    })
    .await
}

#[cfg(test)]
mod tests;
