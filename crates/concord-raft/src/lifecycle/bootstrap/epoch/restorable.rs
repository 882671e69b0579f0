//! Finds the newest state that an archive can restore. An instance and `concord backup continue` both read it in this way.

use concord_core::error::{Error, ErrorKind};
use concord_core::machine::Machine;

use super::record::Damage;
use crate::backups::archive::{Archive, Base, Catalog, Point, Replay};

/// The most bases that are tried, from the newest one back.
const BASES_TRIED_MAX: usize = 4;

/// The newest intact state of an archive.
pub(super) struct Restorable<'a, M> {
    pub(super) replay: Replay<'a, M>,
    /// Why that is not the end of the archive, or does not come from its newest base.
    pub(super) damage: Option<Error>,
}

impl Damage {
    /// Returns whether an archive is still the one whose damage an operator has accepted.
    pub(super) fn is_in(self, archive: &Archive, catalog: &Catalog) -> bool {
        self.cluster_id == archive.cluster_id()
            && catalog.newest().is_some_and(|end| end.index.get() == self.end)
    }
}

impl<'a, M: Machine> Restorable<'a, M> {
    /// Replays an archive up to its end. I28: it stops before damage only if it has reached the entry `accepted`. Blocks.
    pub(super) fn within(
        archive: &'a Archive,
        catalog: &Catalog,
        accepted: Option<u64>,
    ) -> Result<Self, Error> {
        let (damage, accepted) = match (Replay::to(archive, catalog, Point::End, u64::MAX), accepted) {
            (Ok(replay), _) => return Ok(Self { replay, damage: None }),
            (Err(damage), Some(accepted)) if damage.kind() == ErrorKind::Corrupt => (damage, accepted),
            (Err(error), _) => return Err(error),
        };
        let bases = catalog.lineage().iter().flat_map(|series| &series.bases);
        for base in bases.rev().take(BASES_TRIED_MAX) {
            match before_damage::<M>(archive, catalog, *base) {
                Ok(replay) if replay.reached().0.index.get() >= accepted => {
                    let damage = Some(damage);
                    return Ok(Self { replay, damage });
                }
                Err(error) if error.kind() != ErrorKind::Corrupt => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        let message = format!("{damage}. No earlier base can take its place");
        Err(Error::new(ErrorKind::Corrupt, message))
    }
}

/// Replays the entries after a base, up to the first damaged or missing part.
fn before_damage<'a, M: Machine>(
    archive: &'a Archive,
    catalog: &Catalog,
    base: Base,
) -> Result<Replay<'a, M>, Error> {
    let mut replay = Replay::<M>::of(archive, base, u64::MAX)?;
    match replay.run_to(catalog, Point::End) {
        Ok(()) => return Ok(replay),
        Err(error) if error.kind() != ErrorKind::Corrupt => return Err(error),
        Err(_) => {}
    }
    // The failure may have left a part half applied.
    let intact = replay.reached().0.index;
    drop(replay);
    let mut replay = Replay::of(archive, base, u64::MAX)?;
    replay.run_upto(catalog, intact).map(|()| replay)
}
