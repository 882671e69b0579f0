//! Reads of a row with its revisions, so that a closure can check a client's condition.

use concord_core::key::Key;
use concord_core::record::Record;
use serde::de::DeserializeOwned;

use super::Tx;
use super::state::Change;
use crate::concord::Operation;
use crate::error::Error;
use crate::table::{Row, TakesId};

impl Tx {
    /// Reads a row with its id and its revisions, as `get` of its table returns it. For the commit, this counts as
    /// [`Tx::get`]. So a later [`Tx::put`] keeps the stored fields that `T` does not know.
    ///
    /// ```no_run
    /// use concord_kv::{Concord, Error, ErrorKind, Revision};
    ///
    /// /// Handles a request with `If-Match`, and returns the new ETag.
    /// async fn set_host(db: &Concord, host: String, etag: Revision) -> Result<Revision, Error> {
    ///     let hosts = db.table::<String>("host:");
    ///     let commit = db.transaction_with_revision(async |tx| {
    ///         let row = tx.row(&hosts, "www").await?;
    ///         if row.is_none_or(|row| row.mod_revision != etag) {
    ///             return Err(Error::new(ErrorKind::ConditionFailed, "the host has changed"));
    ///         }
    ///         tx.put(&hosts, "www", &host)
    ///     });
    ///     Ok(commit.await?.revision)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` if this transaction has written the row, whose revision only the commit decides. A row that it
    /// has deleted is `None`. Also those of [`Tx::get`].
    pub fn row<'a, I, T: DeserializeOwned + 'a, W: 'a, A: TakesId<I, Row = T, Whole = W>>(
        &'a self,
        table: &A,
        id: I,
    ) -> Operation<'a, Result<Option<W>, Error>> {
        let found = self.record(self.key_in(table, id));
        whole_row(table.prefix().to_owned(), found, A::whole)
    }

    /// Reads the stored record of a key. This part is not generic, so that it is compiled once.
    fn record(&self, key: Result<Key, Error>) -> Operation<'_, Result<Option<Record>, Error>> {
        Operation::waiting(async move {
            let key = key?;
            {
                let state = self.state.lock();
                match state.writes.get(&key).map(|write| &write.change) {
                    Some(Change::Delete) => return Ok(None),
                    Some(Change::Put(_) | Change::Add(_) | Change::OnlyLifetime) => {
                        return Err(has_no_revision(&key));
                    }
                    None => {}
                }
                if let Some(record) = state.reads.get(&key) {
                    return Ok(record.clone());
                }
            }
            self.read(&key).await
        })
    }
}

/// Converts a record. The future knows neither the type of the table nor that of the id, which need not be `Send`.
fn whole_row<'a, T: DeserializeOwned + 'a, W: 'a>(
    prefix: String,
    found: Operation<'a, Result<Option<Record>, Error>>,
    whole: fn(&str, Row<T>) -> Result<W, Error>,
) -> Operation<'a, Result<Option<W>, Error>> {
    Operation::waiting(async move {
        let record = found.await?;
        record
            .map(|record| whole(&prefix, Row::read(&prefix, &record)?))
            .transpose()
    })
}

fn has_no_revision(key: &Key) -> Error {
    Error::invalid_request(format!(
        "this transaction has written {key}, which gets its revision only at the commit: call `row` before the write, \
         or use `get`"
    ))
}

#[cfg(test)]
#[cfg(feature = "embedded")]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    use serde_json::json;

    use crate::{Concord, Config, Error, ErrorKind, Revision};

    async fn open() -> Concord {
        let config = Config::temporary().request_timeout(Duration::from_secs(60));
        Concord::open(config).await.unwrap()
    }

    #[tokio::test]
    async fn a_row_of_a_transaction_equals_that_of_its_table_until_it_is_written() {
        let db = open().await;
        let texts = db.table::<i64>("text:");
        let numbers = db.table::<i64>("number:").keyed::<u64>();
        texts.put("a", &1).await.unwrap();
        texts.put("a", &2).ttl(Duration::from_secs(3_600)).await.unwrap();
        numbers.put(7, &3).await.unwrap();
        let text = texts.get("a").await.unwrap();
        let number = numbers.get(7).await.unwrap();
        let checked = db.transaction(async |tx| {
            assert_eq!(tx.row(&texts, "a").await?, text);
            assert_eq!(tx.row(&numbers, 7).await?, number);
            assert_eq!(tx.row(&texts, "absent").await?, None);
            tx.delete(&numbers, 7)?;
            assert_eq!(tx.row(&numbers, 7).await?, None);
            tx.put(&texts, "put", &1)?;
            tx.add(&texts, "added", 1)?;
            tx.persist(&texts, "a")?;
            for id in ["put", "added", "a"] {
                let refusal = tx.row(&texts, id).await.unwrap_err();
                assert_eq!(refusal.kind(), ErrorKind::InvalidRequest);
                assert!(refusal.message().contains(&texts.key(id)), "{refusal}");
            }
            Ok::<_, Error>(())
        });
        checked.await.unwrap();
        db.shutdown().await.unwrap();
    }

    #[tokio::test]
    async fn a_conditional_write_keeps_newer_fields_and_sees_a_concurrent_change() {
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Old {
            host: String,
        }
        let db = open().await;
        let old = db.table::<Old>("route:");
        let new = db.table::<serde_json::Value>("route:");
        let outbox = db.queue::<u8>("outbox");
        let set = async |etag: Revision, interruptions: u32| {
            let attempts = AtomicU32::new(0);
            let commit = db.transaction_with_revision(async |tx| {
                let mut row = tx.row(&old, "a").await?.unwrap();
                if row.mod_revision != etag {
                    return Err(Error::new(ErrorKind::ConditionFailed, "changed"));
                }
                if attempts.fetch_add(1, Ordering::Relaxed) < interruptions {
                    new.put("a", &json!({"host": "c"})).await?;
                }
                row.value.host = "b".to_owned();
                tx.put(&old, "a", &row.value)?;
                tx.enqueue(&outbox, &1).await.map(drop)
            });
            commit.await.map(|commit| commit.revision)
        };
        let first = new.put("a", &json!({"host": "a", "weight": 5})).await.unwrap();

        let etag = set(first.revision, 0).await.unwrap();
        let stored = new.get("a").await.unwrap().unwrap();
        assert_eq!(stored.value, json!({"host": "b", "weight": 5}));
        assert_eq!(stored.mod_revision, etag);

        assert_eq!(set(etag, 1).await.unwrap_err().kind(), ErrorKind::ConditionFailed);
        assert_eq!(new.get("a").await.unwrap().unwrap().value, json!({"host": "c"}));
        assert_eq!(
            db.scan()
                .prefix("@queue:outbox#job#")
                .all()
                .await
                .unwrap()
                .records
                .len(),
            1
        );
        db.shutdown().await.unwrap();
    }
}
