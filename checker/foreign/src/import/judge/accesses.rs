//! The values that an operation reads and writes, by which an explanation finds related operations.

use linearizability::models::{
    Access, CasRegisterOp, KeyValueOp, MutexOp, QueueOp, SetOp, VersionedOp,
};

/// Each value comes with its register's key, or 0 if the object has no keys.
pub(super) trait Accesses {
    fn read(&self) -> Vec<(i64, i64)> {
        Vec::new()
    }

    fn written(&self) -> Vec<(i64, i64)> {
        Vec::new()
    }
}

/// Its values are texts.
impl Accesses for KeyValueOp {}

impl Accesses for MutexOp {}

fn without_key(values: impl IntoIterator<Item = i64>) -> Vec<(i64, i64)> {
    values.into_iter().map(|value| (0, value)).collect()
}

impl Accesses for CasRegisterOp {
    fn read(&self) -> Vec<(i64, i64)> {
        without_key(match *self {
            Self::Read(value)
            | Self::Cas {
                from: value,
                done: Some(true),
                ..
            } => value,
            _ => None,
        })
    }

    fn written(&self) -> Vec<(i64, i64)> {
        without_key(match *self {
            Self::Read(_)
            | Self::Cas {
                done: Some(false), ..
            } => None,
            Self::Write(value) | Self::Cas { to: value, .. } => value,
        })
    }
}

impl Accesses for VersionedOp {
    fn read(&self) -> Vec<(i64, i64)> {
        self.parts().1.read()
    }

    fn written(&self) -> Vec<(i64, i64)> {
        self.parts().1.written()
    }
}

impl Accesses for Vec<Access> {
    fn read(&self) -> Vec<(i64, i64)> {
        let reads = self.iter().filter(|access| !access.is_write);
        reads
            .filter_map(|access| Some((access.key, access.value?)))
            .collect()
    }

    fn written(&self) -> Vec<(i64, i64)> {
        let writes = self.iter().filter(|access| access.is_write);
        writes
            .filter_map(|access| Some((access.key, access.value?)))
            .collect()
    }
}

impl Accesses for SetOp {
    fn read(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Read(elements) => without_key(elements.iter().copied()),
            Self::Contains(element, true) => without_key([*element]),
            _ => Vec::new(),
        }
    }

    fn written(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Add(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }
}

impl Accesses for QueueOp {
    fn read(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Dequeue(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }

    fn written(&self) -> Vec<(i64, i64)> {
        match self {
            Self::Enqueue(element) => without_key([*element]),
            _ => Vec::new(),
        }
    }
}
