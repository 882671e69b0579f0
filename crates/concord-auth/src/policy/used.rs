//! Records the last day on which each token was used. Authorization does not depend on it. It is written once
//! a day for each token and does not change the policy revision.

use bytes::Bytes;

use super::change::{remove, write};
use super::stored::{self, Unreadable};
use super::{Edit, Policy, Records};
use crate::token::TokenId;

impl<R: Records> Policy<R> {
    /// Returns the last day on which a token was used, in days since the Unix epoch. `None`: never used.
    ///
    /// # Errors
    ///
    /// If its record cannot be read.
    pub(crate) fn last_used_day(&self, id: TokenId) -> Result<Option<u32>, Unreadable> {
        let key = stored::used_key(id);
        let record = self.records.get(&key);
        record.map(|record| stored::decode_day(&key, &record)).transpose()
    }

    /// Returns the edits that record the use of tokens on a day. Tokens that do not exist, or whose use is
    /// already recorded, are skipped. Apply the edits whatever the policy revision is.
    #[must_use]
    pub fn mark_used(&self, tokens: &[TokenId], day: u32) -> Vec<Edit> {
        let is_news = |id: &&TokenId| {
            let known = self.last_used_day(**id).ok().flatten();
            known.is_none_or(|known| known < day) && self.is_token(**id)
        };
        let news = tokens.iter().filter(is_news);
        news.map(|id| write(stored::used_key(*id), stored::encode_day(day)))
            .collect()
    }

    /// Returns the edits that remove the usage records of deleted tokens. Such a record remains if a token is
    /// revoked while its use is being recorded.
    #[must_use]
    pub fn unmark_gone(&self, tokens: &[TokenId]) -> Vec<Edit> {
        let is_left = |id: &&TokenId| {
            let key = stored::used_key(**id);
            self.records.get(&key).is_some() && !self.is_token(**id)
        };
        let left = tokens.iter().filter(is_left);
        left.map(|id| remove(stored::used_key(*id))).collect()
    }

    /// Returns the edit that removes the usage record together with its token.
    pub(super) fn unmark(&self, id: TokenId) -> Option<Edit> {
        let key: Bytes = stored::used_key(id);
        self.records.get(&key).map(|_| remove(key))
    }

    fn is_token(&self, id: TokenId) -> bool {
        self.records.get(&stored::token_key(id)).is_some()
    }
}
