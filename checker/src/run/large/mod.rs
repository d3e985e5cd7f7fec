//! Expands the compact records of large data to ordinary requests and responses.
//!
//! Neighbouring preloaded keys that every record treats alike are all correct or all wrong. The checks therefore see
//! only the first of them, which in a sound run is one key per batch.

mod selection;

use std::collections::BTreeMap;

use hashbrown::HashMap;

use super::{Recorded, Run};
use crate::history::{
    Asked, Bytes, KeySpan, KeyValue, Modelled, ObservationRecord, Outcome, Page, Preload, Purpose,
    ReadError, ReplacedVersion, Response, StartState, StreamRecord as _,
};

/// The most memory that the values of modelled keys may take.
const VALUE_BYTES_MAX: u64 = 2 << 30;

/// Stands for the values of a [corrupt](KeySpan::corrupt) span.
const CORRUPT_VALUE: &str = "(a changed value that was not recorded)";

impl Recorded {
    /// Joins the pages of reads, and restores the preloaded keys that the checks need. A later segment of a long run needs
    /// its `open` observations and its start state, and adds keys to both.
    pub(crate) fn expand_after(
        &mut self,
        earlier: Option<(&mut [ObservationRecord], &mut StartState)>,
    ) {
        let is_later = |record: &_| matches!(record, ObservationRecord::Continued { .. });
        if earlier.is_none() && self.observations.list.iter().any(is_later) {
            return;
        }
        let mut empty = StartState::default();
        let (open, start) = earlier.unwrap_or((&mut [], &mut empty));
        let mut records = open.iter().chain(&self.observations.list);
        let earlier = records.find_map(as_preload).cloned().unwrap_or_default();
        let mut projection = match Projection::of(&earlier, self) {
            Ok(projection) => projection,
            Err(error) => {
                self.observations.trouble = Some(error);
                return;
            }
        };
        projection.refine(&earlier, start);
        projection.join_pages(&mut self.observations.list);
        for record in open.iter_mut().chain(&mut self.observations.list) {
            match record {
                ObservationRecord::Asked(asked) => projection.expand_batch(asked),
                ObservationRecord::Preload(preload) => preload.clone_from(&projection.preload),
                _ => {}
            }
        }
    }
}

impl<'a> Run<'a> {
    /// The run's preload, if it was large enough to be recorded compactly.
    pub fn preload(&self) -> Option<&'a Preload> {
        self.recorded.observations.list.iter().find_map(as_preload)
    }

    /// The size of the preload, or of the largest database that a member had reported by this time if that is larger.
    pub fn data_bytes(&self, at: u64) -> u64 {
        let earlier = self.asked().filter(|asked| asked.until <= at);
        let sizes = earlier.filter_map(|asked| match asked.outcome.response()? {
            Response::Status(status) => u64::try_from(status.db_size).ok(),
            _ => None,
        });
        sizes.fold(self.preload().map_or(0, Preload::bytes), u64::max)
    }
}

fn as_preload(record: &ObservationRecord) -> Option<&Preload> {
    match record {
        ObservationRecord::Preload(preload) => Some(preload),
        _ => None,
    }
}

/// The number of the first key, if this request is a batch of the preload.
fn batch_start(preload: &Preload, asked: &Asked) -> Option<u32> {
    let first = preload.number(&asked.request.puts().next()?.key)?;
    (asked.purpose == Purpose::Setup).then_some(first)
}

struct Projection {
    preload: Preload,
    /// The modelled keys with their values, by number.
    pairs: BTreeMap<u32, (Bytes, Bytes)>,
}

impl Projection {
    fn of(earlier: &Preload, recorded: &Recorded) -> Result<Self, ReadError> {
        let preload = selection::select(earlier, recorded);
        let modelled = || preload.modelled.iter();
        let exact = modelled()
            .filter(|(_, how)| **how == Modelled::Exact)
            .count();
        if exact as u64 * u64::from(preload.padding) > VALUE_BYTES_MAX {
            return Err(ReadError::Malformed {
                what: ObservationRecord::NAME,
                line: 1,
                column: 1,
                message: format!(
                    "requests cover {exact} preloaded keys of {} bytes, which is too much to check; keep traffic away from {}",
                    preload.padding,
                    Preload::PREFIX
                ),
            });
        }
        let pairs = modelled()
            .map(|(&number, &how)| (number, (Preload::key(number), preload.value(number, how))))
            .collect();
        Ok(Self { preload, pairs })
    }

    /// Gives each newly modelled key the start state of the key that has represented it so far.
    fn refine(&self, earlier: &Preload, start: &mut StartState) {
        if earlier.modelled == self.preload.modelled {
            return;
        }
        for kv in std::mem::take(&mut start.keys) {
            match self.represented_by(earlier, &kv.key) {
                Some(pairs) => start
                    .keys
                    .extend(
                        pairs
                            .into_iter()
                            .map(|(key, value)| KeyValue { key, value, ..kv }),
                    ),
                None => start.keys.push(kv),
            }
        }
        start.keys.sort_by(|left, right| left.key.cmp(&right.key));
        for change in std::mem::take(&mut start.replaced) {
            match self.represented_by(earlier, &change.key) {
                Some(pairs) => {
                    start
                        .replaced
                        .extend(pairs.into_iter().map(|(key, _)| ReplacedVersion {
                            key,
                            ..change.clone()
                        }))
                }
                None => start.replaced.push(change),
            }
        }
    }

    /// The modelled keys, with their values, for which `key` stood earlier. `None` if it was not a representative.
    fn represented_by(&self, earlier: &Preload, key: &Bytes) -> Option<Vec<(Bytes, Bytes)>> {
        let first = earlier.number(key)?;
        let mut modelled = earlier.modelled.range(first..);
        if modelled.next()? != (&first, &Modelled::Representative) {
            return None;
        }
        let end = modelled.next().map_or(earlier.keys, |(number, _)| *number);
        let pairs = self.pairs.range(first..end);
        Some(pairs.map(|(_, pair)| pair.clone()).collect())
    }

    fn expand_batch(&self, asked: &mut Asked) {
        let Some(first) = batch_start(&self.preload, asked) else {
            return;
        };
        let pairs = self.pairs.range(self.preload.batch_from(first));
        let values = Vec::from_iter(pairs.map(|(number, (_, value))| (*number, value.clone())));
        if let Outcome::Ok {
            response: Response::Txn(txn),
        } = &mut asked.outcome
            && let [response] = txn.responses.as_slice()
        {
            txn.responses = vec![response.clone(); values.len()];
        }
        asked.request = self.preload.write(values);
    }

    /// Moves the key-values of all pages into the responses that they belong to.
    fn join_pages(&mut self, records: &mut Vec<ObservationRecord>) {
        let mut pages: HashMap<u64, Vec<Page>> = HashMap::new();
        records.retain_mut(|record| match record {
            ObservationRecord::Page(page) => {
                pages.entry(page.of).or_default().push(std::mem::take(page));
                false
            }
            ObservationRecord::Asked(asked) => {
                for page in pages.remove(&asked.id).unwrap_or_default() {
                    self.append_page(page, asked);
                }
                true
            }
            _ => true,
        });
    }

    fn append_page(&mut self, mut page: Page, asked: &mut Asked) {
        let Outcome::Ok {
            response: Response::Range(range),
        } = &mut asked.outcome
        else {
            return;
        };
        for span in &page.digest {
            let before = page.kvs.len();
            page.kvs.extend(self.key_values(span));
            let hidden = i64::from(span.count) - (page.kvs.len() - before) as i64;
            range.count = range.count.saturating_sub(hidden);
            if asked.purpose == Purpose::ConvergenceContent {
                self.preload.digested += u64::from(span.count);
            }
        }
        // Only a page whose keys were in order has a digest.
        if !page.digest.is_empty() {
            page.kvs.sort_by(|left, right| left.key.cmp(&right.key));
        }
        range.kvs.append(&mut page.kvs);
    }

    fn key_values(&self, span: &KeySpan) -> impl Iterator<Item = KeyValue> {
        self.pairs
            .range(span.numbers())
            .map(|(_, (key, value))| KeyValue {
                key: key.clone(),
                value: if span.corrupt {
                    CORRUPT_VALUE.into()
                } else {
                    value.clone()
                },
                create_revision: span.create_revision,
                mod_revision: span.mod_revision,
                version: span.version,
                lease: 0,
            })
    }
}
