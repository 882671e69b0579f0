//! The list of `mirror --service`: the instances that serve, in the JSON of `registry watch`.

use bytes::Bytes;
use concord_http::json::InstancesBody;
use concord_kv::Concord;
use concord_kv::recipes::{Instance, Observation};

use super::format::Format;
use crate::args::{LevelArgs, MirrorArgs};
use crate::commands::options::note_staleness;
use crate::error::CliError;

pub(super) struct Service<'a> {
    name: &'a str,
    level: &'a LevelArgs,
}

impl<'a> Service<'a> {
    /// Rejects an invalid name at once, because no later attempt could succeed.
    pub(super) fn new(db: &Concord, name: &'a str, args: &'a MirrorArgs) -> Result<Self, CliError> {
        if !matches!(Format::of(&args.file), Ok(Format::Json)) {
            return Err(CliError::Usage(format!(
                "--service writes JSON, so the name {} must end with .json: let the command convert that file",
                args.file.display()
            )));
        }
        // It sends no request until it is read.
        drop(db.registry().watch(name)?);
        let level = &args.level;
        Ok(Self { name, level })
    }

    pub(super) async fn read(&self, db: &Concord) -> Result<Vec<Instance>, CliError> {
        let plan = self.level.plan(db);
        let instances = db.registry().plan(plan).instances(self.name).await?;
        note_staleness(db, plan).await;
        Ok(instances)
    }

    /// Returns the present list, and the stream of the later ones.
    pub(super) async fn watch(
        &self,
        db: &Concord,
    ) -> Result<(Vec<Instance>, Observation<Vec<Instance>>), CliError> {
        let plan = self.level.plan(db);
        let mut lists = db.registry().plan(plan).watch(self.name)?;
        let ended = || CliError::request("shutting_down", "the stream has ended");
        let first = lists.next().await.ok_or_else(ended)??;
        note_staleness(db, plan).await;
        Ok((first, lists))
    }
}

pub(super) fn content_of(instances: &[Instance]) -> Result<Bytes, CliError> {
    let json = serde_json::to_vec(&InstancesBody::new(instances));
    let mut json = json.map_err(|_| CliError::request("corrupt", "an instance has a damaged document"))?;
    json.push(b'\n');
    Ok(json.into())
}
