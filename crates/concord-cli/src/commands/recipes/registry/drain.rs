//! `concord registry drain` and `undrain`. The handle decides; this file only adds the names of the options to its advice.

use concord_kv::{Concord, Error};
use serde_json::json;

use crate::args::DrainArgs;
use crate::commands::options;
use crate::error::CliError;
use crate::output::Out;

pub(super) async fn drain(db: &Concord, out: &mut Out, args: &DrainArgs) -> Result<(), CliError> {
    let DrainArgs {
        service,
        instance,
        reason,
        ttl,
        allow_last,
        wait,
        client: _,
    } = args;
    let mut drain = db.registry().drain(service, instance).timeout(*wait);
    if let Some(reason) = reason {
        drain = drain.reason(reason);
    }
    if let Some(ttl) = options::ttl(ttl.as_deref())? {
        drain = drain.ttl(ttl);
    }
    if *allow_last {
        drain = drain.allow_last();
    }
    let revision = drain.await.map_err(with_option)?;
    out.answer(
        &json!({ "revision": revision.get() }),
        format!("{instance} is drained"),
    )
}

fn with_option(error: Error) -> CliError {
    if error.text("reason") != Some("last_instance") {
        return error.into();
    }
    CliError::Stopped {
        error: Box::new(error.into()),
        hint: "the option is --allow-last".to_owned(),
    }
}

pub(super) async fn undrain(
    db: &Concord,
    out: &mut Out,
    service: &str,
    instance: &str,
) -> Result<(), CliError> {
    let is_removed = db.registry().undrain(service, instance).await?;
    let line = match is_removed {
        true => format!("{instance} is no longer drained"),
        false => format!("{instance} was not drained"),
    };
    out.answer(&json!({ "removed": is_removed }), line)
}
