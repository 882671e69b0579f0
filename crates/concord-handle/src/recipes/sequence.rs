//! The sequence: numbers that are issued only once.

use concord_core::ids::Revision;

use super::name::{Kind, Place};
use crate::concord::Concord;
use crate::error::Error;

/// # Sequences
impl Concord {
    /// Returns a sequence with this name. Its numbers start at 1.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
    /// let orders = db.sequence("orders");
    /// let first = orders.next().await?.number;
    /// let block = orders.take(100).await?;
    /// assert!(block.first > first);
    /// # db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// - Each number is issued once. A request that starts after another one has returned gets a greater number.
    /// - There can be gaps, after a call whose outcome is unknown and for unused numbers of a block. If you need
    ///   numbers without gaps, count in the transaction that uses them.
    /// - If you delete the key `sequence:NAME`, the sequence starts at 1 again.
    pub fn sequence(&self, name: impl Into<String>) -> Sequence {
        Sequence {
            concord: self.clone(),
            place: Place::new(Kind::Sequence, name),
        }
    }
}

/// A sequence from which this process can take numbers: see [`Concord::sequence`].
#[derive(Clone, Debug)]
pub struct Sequence {
    concord: Concord,
    place: Result<Place, Error>,
}

/// A number of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Issued {
    /// The number.
    pub number: u64,
    /// The revision at which the number was issued.
    pub token: Revision,
}

/// Consecutive numbers of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Block {
    /// The first number.
    pub first: u64,
    /// The last number.
    pub last: u64,
    /// The revision at which the numbers were issued.
    pub token: Revision,
}

impl Sequence {
    /// Returns the next number. This takes one round of consensus.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name; `invalid_value` if the key holds another type of value or no numbers
    /// are left; otherwise those of [`Concord::put`]. After `outcome_unknown`, a number may be missing.
    pub async fn next(&self) -> Result<Issued, Error> {
        let block = self.take(1).await?;
        Ok(Issued {
            number: block.last,
            token: block.token,
        })
    }

    /// Returns `count` consecutive numbers at once, for callers that need many and accept gaps.
    ///
    /// # Errors
    ///
    /// Those of [`Sequence::next`]; `invalid_request` if `count` is 0.
    pub async fn take(&self, count: u32) -> Result<Block, Error> {
        if count == 0 {
            return Err(Error::invalid_request("the count must be 1 or more"));
        }
        let key = self.place.clone()?.shared();
        let done = self.concord.increment(key, i64::from(count)).await?;
        let last = u64::try_from(done.value).unwrap_or_default();
        if last < u64::from(count) {
            let message = "the key of the sequence contains a number that is not valid for a sequence";
            return Err(Error::new(crate::error::ErrorKind::InvalidValue, message).after_write());
        }
        Ok(Block {
            first: last - u64::from(count) + 1,
            last,
            token: done.revision,
        })
    }
}
