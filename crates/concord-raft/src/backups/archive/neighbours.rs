//! The archives of other clusters in the same place.

use concord_core::ids::Timestamp;

use super::{Archive, Mark};
use crate::cluster_id::{self, Lineage, Origin};
use crate::storage_error::StorageError;

impl Archive {
    fn others(&self) -> Result<Vec<Self>, StorageError> {
        let folders = self.target.folders()?;
        let clusters = folders.iter().filter_map(|folder| Self::cluster_of(folder));
        let others = clusters.filter(|other| *other != self.cluster_id);
        Ok(others
            .map(|cluster_id| Self {
                cluster_id,
                ..self.clone()
            })
            .collect())
    }

    /// Returns the archive of the last cluster that has ended here before this one was formed without data, and its newest
    /// state. That cluster may have lost its disks.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn predecessor(&self) -> Result<Option<(Self, Mark)>, StorageError> {
        let own = Lineage::of(self.cluster_id);
        let Some(formed_at) = own.formed_by().filter(|_| own.origin == Origin::Formed) else {
            return Ok(None);
        };
        let mut ended = Vec::new();
        for other in self.others()? {
            let newest = other.catalog()?.newest().filter(|newest| newest.at <= formed_at);
            ended.extend(newest.map(|newest| (other, newest)));
        }
        Ok(ended.into_iter().max_by_key(|(_, newest)| newest.at))
    }

    /// Removes the archives of the clusters that this one has replaced by a recovery, if they end before `oldest`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    pub fn expire_replaced(&self, oldest: Timestamp) -> Result<(), StorageError> {
        // The count of recoveries in an id has a limit, so an earlier cluster may have the same.
        let is_replaced = |other: &Self| {
            Lineage::of(self.cluster_id).is_related_to(Lineage::of(other.cluster_id))
                && !cluster_id::replaces(other.cluster_id, self.cluster_id)
        };
        for other in self.others()?.into_iter().filter(is_replaced) {
            if other
                .catalog()?
                .series()
                .iter()
                .all(|series| series.end.at < oldest)
            {
                let names = self.target.names_in_folder(&other.folder(), "")?;
                names.iter().try_for_each(|name| other.remove(name))?;
            }
        }
        Ok(())
    }
}
