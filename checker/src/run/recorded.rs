//! Reads the three record streams of a run directory (history, faults and observations), which may be truncated.

use std::path::Path;

use crate::history::{
    FaultRecord, Folder, Mark, ObservationRecord, ReadError, Reader, Record, StreamRecord,
};

/// How much the start times in the headers of a run's files may differ. Older builds read the clocks anew for each
/// header.
const HEADERS_WITHIN_NS: u64 = 1_000_000_000;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Recorded {
    pub history: Records<Record>,
    pub faults: Records<FaultRecord>,
    pub observations: Records<ObservationRecord>,
    /// The run's start in nanoseconds since the Unix epoch, if a header has it.
    pub started_unix_ns: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Records<T> {
    /// The records up to the footer or the first error.
    pub list: Vec<T>,
    /// The reason why the stream was not read to its footer; `None` if it is complete.
    pub trouble: Option<ReadError>,
    /// The stream's last checkpoint.
    pub mark: Option<Mark>,
}

impl<T> Default for Records<T> {
    fn default() -> Self {
        Self::whole(Vec::new())
    }
}

impl<T> Records<T> {
    pub fn whole(list: Vec<T>) -> Self {
        Self {
            list,
            trouble: None,
            mark: None,
        }
    }

    /// Whether the stream is complete. Only then does the absence of a record prove that the event did not happen.
    pub fn is_whole(&self) -> bool {
        self.trouble.is_none()
    }
}

impl Recorded {
    /// Reads the streams of a run directory. A missing, truncated or corrupt stream yields the records before the
    /// error. Fails if a stream has a newer major version.
    pub fn read(dir: &Path) -> Result<Self, ReadError> {
        Self::read_in(Folder::Dir(dir))
    }

    /// Like [`Recorded::read`], for a directory or an archive.
    pub fn read_in(folder: Folder<'_>) -> Result<Self, ReadError> {
        let mut recorded = Self::default();
        let started = &mut recorded.started_unix_ns;
        recorded.history = read(folder, started)?;
        recorded.faults = read(folder, started)?;
        recorded.observations = read(folder, started)?;
        for record in &mut recorded.observations.list {
            if let ObservationRecord::Process(event) = record {
                super::released::upgrade_causes(event);
            }
        }
        super::released::untangle_crashes(&mut recorded.observations.list);
        recorded.add_implied_requests();
        recorded.expand_after(None);
        Ok(recorded)
    }

    /// Checks that each stream is complete or merely truncated. Fails if a stream cannot be read or has an invalid
    /// line.
    pub fn judgeable(&self) -> Result<(), ReadError> {
        let mut troubles = self.troubles().filter_map(|(_, trouble)| trouble);
        let spoilt = troubles.find(|trouble| !trouble.leaves_a_prefix());
        spoilt.map_or(Ok(()), |error| Err(error.clone()))
    }

    /// The name of each stream, with its read error if it has one.
    pub fn troubles(&self) -> impl Iterator<Item = (&'static str, Option<&ReadError>)> {
        let streams = [
            (Record::NAME, &self.history.trouble),
            (FaultRecord::NAME, &self.faults.trouble),
            (ObservationRecord::NAME, &self.observations.trouble),
        ];
        streams
            .into_iter()
            .map(|(name, trouble)| (name, trouble.as_ref()))
    }

    pub fn is_whole(&self) -> bool {
        self.troubles().all(|(_, trouble)| trouble.is_none())
    }
}

fn read<T: StreamRecord>(
    folder: Folder<'_>,
    started: &mut Option<u64>,
) -> Result<Records<T>, ReadError> {
    let mut records = Records::default();
    let read = folder
        .open(T::NAME)
        .map_err(|error| ReadError::io(T::NAME, &error))
        .and_then(|file| {
            let mut reader = Reader::new(file)?;
            let clock = reader.header().clock;
            if clock.wall_unix_ns > 0 {
                let own = clock.wall_unix_ns.saturating_sub(clock.at);
                if started.get_or_insert(own).abs_diff(own) > HEADERS_WITHIN_NS {
                    return Err(ReadError::Malformed {
                        what: T::NAME,
                        line: 1,
                        column: 1,
                        message: "the other files in this directory belong to a different run; check each run separately"
                            .to_owned(),
                    });
                }
            }
            for record in reader.by_ref() {
                records.list.push(record?);
            }
            records.mark.clone_from(&reader.header().mark);
            if reader.is_complete() {
                return Ok(());
            }
            let why = if reader.is_cut_short() {
                "the last line is cut short"
            } else {
                "no footer: the run did not finish normally"
            };
            Err(ReadError::Early { why })
        });
    match read {
        Err(newer @ ReadError::FutureVersion { .. }) => return Err(newer),
        other => records.trouble = other.err(),
    }
    Ok(records)
}
