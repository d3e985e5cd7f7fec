//! The model's responses, and their comparison with recorded ones.

use std::cmp::Ordering;
use std::rc::Rc;

use super::difference::{Difference, DifferenceKind, Side};
use history::{
    DeleteRequest, KeyValue, RangeResponse, Response, SortTarget, TxnOpResponse, TxnResponse,
};

/// The model's response, without a header.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    Range(RangeAnswer),
    /// A range at an older revision, whose result is unknown because this model does not keep old versions.
    Elsewhen {
        revision: i64,
    },
    Put {
        previous: Option<Rc<KeyValue>>,
    },
    Delete {
        deleted: i64,
        /// The deleted key-values in key order, if requested.
        previous: Vec<Rc<KeyValue>>,
    },
    Txn {
        succeeded: bool,
        /// One response for each operation of the executed branch.
        answers: Vec<Answer>,
    },
    /// A successful compaction, lease grant or lease revocation.
    Done,
}

impl Answer {
    pub(crate) fn deleted(request: &DeleteRequest, gone: Vec<Rc<KeyValue>>) -> Self {
        Self::Delete {
            deleted: number(gone.len()),
            previous: if request.prev_kv { gone } else { Vec::new() },
        }
    }

    /// Compares with a recorded response, ignoring headers. An [`Answer::Elsewhen`] matches every range response.
    pub fn agrees_with(&self, response: &Response) -> Result<(), Difference> {
        self.compare(response, false)
    }

    /// Like [`Answer::agrees_with`]. With `partial`, previous key-values may lack versions and revisions.
    pub fn compare(&self, response: &Response, partial: bool) -> Result<(), Difference> {
        match (self, response) {
            (_, Response::Range(r)) => self.agrees_with_range(r),
            (Self::Put { previous }, Response::Put(r)) => {
                previous_agrees(previous.as_deref(), r.prev_kv.as_ref(), partial)
            }
            (Self::Delete { deleted, previous }, Response::Delete(r)) => {
                delete_agrees(*deleted, previous, r.deleted, &r.prev_kvs, partial)
            }
            (Self::Txn { succeeded, answers }, Response::Txn(r)) => {
                txn_agrees(*succeeded, answers, r, partial)
            }
            (
                Self::Done,
                Response::Compact { .. }
                | Response::LeaseGrant { .. }
                | Response::LeaseRevoke { .. },
            ) => Ok(()),
            _ => Err(shape()),
        }
    }

    /// If `response` is that of a transaction, its innermost operation in which [`Answer::compare`] finds `difference`.
    pub fn locate<'a>(
        &self,
        response: &'a Response,
        partial: bool,
        difference: &Difference,
    ) -> Option<&'a TxnOpResponse> {
        match response {
            Response::Txn(response) => self.locate_in_txn(response, partial, difference),
            _ => None,
        }
    }

    fn locate_in_txn<'a>(
        &self,
        response: &'a TxnResponse,
        partial: bool,
        difference: &Difference,
    ) -> Option<&'a TxnOpResponse> {
        let Self::Txn { answers, .. } = self else {
            return None;
        };
        let mut pairs = answers.iter().zip(&response.responses);
        pairs.find_map(|(answer, op)| match op {
            TxnOpResponse::Txn(inner) => answer.locate_in_txn(inner, partial, difference),
            _ => (answer.agrees_with_op(op, partial).as_ref() == Err(difference)).then_some(op),
        })
    }

    fn agrees_with_range(&self, response: &RangeResponse) -> Result<(), Difference> {
        match self {
            Self::Range(expected) => expected.agrees_with(response),
            Self::Elsewhen { .. } => Ok(()),
            _ => Err(shape()),
        }
    }

    fn agrees_with_op(&self, response: &TxnOpResponse, partial: bool) -> Result<(), Difference> {
        match (self, response) {
            (_, TxnOpResponse::Range(r)) => self.agrees_with_range(r),
            (Self::Put { previous }, TxnOpResponse::Put(r)) => {
                previous_agrees(previous.as_deref(), r.prev_kv.as_ref(), partial)
            }
            (Self::Delete { deleted, previous }, TxnOpResponse::Delete(r)) => {
                delete_agrees(*deleted, previous, r.deleted, &r.prev_kvs, partial)
            }
            (Self::Txn { succeeded, answers }, TxnOpResponse::Txn(r)) => {
                txn_agrees(*succeeded, answers, r, partial)
            }
            _ => Err(shape()),
        }
    }
}

fn number(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

fn differ<T>(kind: DifferenceKind, expected: Side, answered: Side) -> Result<T, Difference> {
    Err(Difference::of(kind, expected, answered))
}

/// The first difference that is not [minor](Difference::is_minor), or else the first.
fn most_serious(
    results: impl IntoIterator<Item = Result<(), Difference>>,
) -> Result<(), Difference> {
    let mut minor = Ok(());
    for result in results {
        match result {
            Err(difference) if difference.is_minor() => minor = minor.and(Err(difference)),
            other => other?,
        }
    }
    minor
}

fn shape() -> Difference {
    let expected = Side::Words("a response to the request");
    Difference::of(
        DifferenceKind::Shape,
        expected,
        Side::Words("a response to a different kind of request"),
    )
}

fn previous_agrees(
    expected: Option<&KeyValue>,
    answered: Option<&KeyValue>,
    partial: bool,
) -> Result<(), Difference> {
    let agrees = match (expected, answered) {
        (Some(own), Some(answered)) => {
            (&own.key, &own.value) == (&answered.key, &answered.value)
                && numbers_agree(own, answered, partial)
        }
        (own, answered) => own.is_none() && answered.is_none(),
    };
    if agrees {
        return Ok(());
    }
    Err(Difference::of_key(
        DifferenceKind::Previous,
        expected,
        answered,
    ))
}

fn delete_agrees(
    expected: i64,
    previous: &[Rc<KeyValue>],
    answered: i64,
    shown: &[KeyValue],
    partial: bool,
) -> Result<(), Difference> {
    if expected != answered {
        return differ(
            DifferenceKind::Deleted,
            Side::Number(expected),
            Side::Number(answered),
        );
    }
    for i in 0..previous.len().max(shown.len()) {
        previous_agrees(previous.get(i).map(|kv| &**kv), shown.get(i), partial)?;
    }
    Ok(())
}

fn txn_agrees(
    succeeded: bool,
    answers: &[Answer],
    response: &TxnResponse,
    partial: bool,
) -> Result<(), Difference> {
    if succeeded != response.succeeded {
        let branch = |succeeded| {
            Side::Words(if succeeded {
                "the success branch"
            } else {
                "the failure branch"
            })
        };
        return differ(
            DifferenceKind::Branch,
            branch(succeeded),
            branch(response.succeeded),
        );
    }
    if answers.len() != response.responses.len() {
        return Err(shape());
    }
    let pairs = answers.iter().zip(&response.responses);
    most_serious(pairs.map(|(answer, op)| answer.agrees_with_op(op, partial)))
}

impl RangeAnswer {
    /// Whether the model's result matches a recorded range response.
    pub fn agrees_with(&self, response: &RangeResponse) -> Result<(), Difference> {
        if self.agrees_one_by_one(response) {
            return self.counts_agree(response);
        }
        let keys = self.find_difference(response);
        let keys = keys.map_err(|difference| self.classify(difference, response));
        most_serious([keys, self.counts_agree(response)])
    }

    fn counts_agree(&self, response: &RangeResponse) -> Result<(), Difference> {
        if response.count != self.count {
            let answered = Side::Number(response.count);
            return differ(DifferenceKind::Count, Side::Number(self.count), answered);
        }
        if response.more != self.more() {
            let side = |more| Side::Words(if more { "more keys" } else { "no more keys" });
            return differ(DifferenceKind::More, side(self.more()), side(response.more));
        }
        Ok(())
    }

    /// Recognizes a wrong order that results from reading one key more than the limit and sorting only those keys,
    /// as etcd does if a request has a sort target but no sort order.
    fn classify(&self, difference: Difference, response: &RangeResponse) -> Difference {
        if difference.kind != DifferenceKind::Order || self.kvs.len() <= self.kept + 1 {
            return difference;
        }
        let mut kvs = self.kvs.clone();
        kvs.sort_by(|a, b| a.key.cmp(&b.key));
        kvs.truncate(self.kept + 1);
        kvs.sort_by(|a, b| self.compare(a, b));
        match (Self { kvs, ..*self }).find_difference(response) {
            Ok(()) => Difference {
                kind: DifferenceKind::LimitBeforeSort,
                ..difference
            },
            Err(other) if other.kind == DifferenceKind::Content => other,
            Err(_) => difference,
        }
    }

    /// Whether the response has the model's key-values in the model's order, which is the common case.
    fn agrees_one_by_one(&self, response: &RangeResponse) -> bool {
        response.kvs.len() == self.kept
            && self
                .kvs
                .iter()
                .zip(&response.kvs)
                .all(|(own, answered)| own.key == answered.key && self.same(own, answered))
    }

    fn find_difference(&self, response: &RangeResponse) -> Result<(), Difference> {
        for kv in &response.kvs {
            if !self.kvs.iter().any(|own| own.key == kv.key) {
                return Err(Difference::of_key(DifferenceKind::Presence, None, Some(kv)));
            }
        }
        if response.kvs.len() < self.kept {
            let shown = |kv: &&Rc<KeyValue>| response.kvs.iter().any(|other| other.key == kv.key);
            if let Some(missing) = self.kvs[..self.kept].iter().find(|kv| !shown(kv)) {
                return Err(Difference::of_key(
                    DifferenceKind::Presence,
                    Some(missing),
                    None,
                ));
            }
        }
        if response.kvs.len() != self.kept {
            let answered = Side::Number(number(response.kvs.len()));
            return differ(
                DifferenceKind::Count,
                Side::Number(number(self.kept)),
                answered,
            );
        }
        // Key-values with equal sort values may come in any order, so compare them as groups.
        let groups = self.kvs.chunk_by(|a, b| self.compare(a, b).is_eq());
        let groups = groups.flat_map(|group| (0..group.len()).map(move |place| (group, place)));
        most_serious(
            groups
                .take(self.kept)
                .enumerate()
                .map(|(index, (group, place))| {
                    let (kv, earlier) = (&response.kvs[index], &response.kvs[index - place..index]);
                    let own = group.iter().find(|own| own.key == kv.key);
                    match own.filter(|_| earlier.iter().all(|other| other.key != kv.key)) {
                        Some(own) => self.content_agrees(own, kv),
                        None => Err(Difference::of_key(
                            DifferenceKind::Order,
                            Some(&group[place]),
                            Some(kv),
                        )),
                    }
                }),
        )
    }

    fn content_agrees(&self, own: &KeyValue, answered: &KeyValue) -> Result<(), Difference> {
        if self.same(own, answered) {
            return Ok(());
        }
        // An omitted lease must not be taken for the wrong field if there is another.
        let unleased = KeyValue {
            lease: 0,
            ..own.clone()
        };
        let has_other = self.keys_only && answered.lease == 0 && !self.same(&unleased, answered);
        let expected = if has_other { &unleased } else { own };
        Err(Difference::of_key(
            DifferenceKind::Content,
            Some(expected),
            Some(answered),
        ))
    }

    fn same(&self, own: &KeyValue, answered: &KeyValue) -> bool {
        let value_agrees = if self.keys_only {
            answered.value.is_empty()
        } else {
            own.value == answered.value
        };
        value_agrees && numbers_agree(own, answered, self.partial)
    }
}

/// Compares the revisions, version and lease of two key-values. With `partial`, a recorded 0 means unknown, and a
/// key-value without a create revision also lacks its lease.
pub(crate) fn numbers_agree(own: &KeyValue, answered: &KeyValue, partial: bool) -> bool {
    let agrees = |own, answered| own == answered || partial && answered == 0;
    let lease_agrees = own.lease == answered.lease
        || partial && (answered.create_revision, answered.lease) == (0, 0);
    agrees(own.create_revision, answered.create_revision)
        && agrees(own.mod_revision, answered.mod_revision)
        && agrees(own.version, answered.version)
        && lease_agrees
}

#[derive(Clone, Debug, PartialEq)]
pub struct RangeAnswer {
    /// All key-values that pass the filters, sorted, before the limit is applied.
    pub kvs: Vec<Rc<KeyValue>>,
    pub kept: usize,
    /// The number of keys in the range, regardless of filters and limit.
    pub count: i64,
    /// The field by which the range is sorted. Key-values that tie may come in any order, because etcd's sort is not
    /// stable.
    pub sorted_by: SortTarget,
    pub keys_only: bool,
    /// Whether recorded responses may omit versions and revisions.
    pub partial: bool,
}

impl RangeAnswer {
    pub fn more(&self) -> bool {
        self.kept < self.kvs.len()
    }

    pub fn compare(&self, a: &KeyValue, b: &KeyValue) -> Ordering {
        compare(self.sorted_by, a, b)
    }
}

pub(crate) fn compare(target: SortTarget, a: &KeyValue, b: &KeyValue) -> Ordering {
    match target {
        SortTarget::Key => a.key.cmp(&b.key),
        SortTarget::Version => a.version.cmp(&b.version),
        SortTarget::Create => a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => a.value.cmp(&b.value),
    }
}
