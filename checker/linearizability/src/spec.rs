//! Makes a model of a stateright [`SequentialSpec`].
//!
//! stateright's own specifications lack `Eq`, and its operations need not have `Hash`. The wrappers here add both.

use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};

use stateright::semantics::SequentialSpec;

use crate::Model;

/// A [`SequentialSpec`] as a model, and as that model's state. Its operations are [`SpecOp`]s.
///
/// States and operations must equal themselves, which a NaN does not.
#[derive(Clone, PartialEq, Hash)]
#[non_exhaustive]
pub struct Spec<S>(pub S);

impl<S> Spec<S> {
    pub fn new(initial: S) -> Self {
        Self(initial)
    }
}

impl<S: PartialEq> Eq for Spec<S> {}

impl<S: Debug> Debug for Spec<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An operation of a [`Spec`], with its result if that is known.
#[derive(Clone)]
#[non_exhaustive]
pub struct SpecOp<Op, Ret> {
    pub op: Op,
    pub ret: Option<Ret>,
}

impl<Op, Ret> SpecOp<Op, Ret> {
    pub fn completed(op: Op, ret: Ret) -> Self {
        Self { op, ret: Some(ret) }
    }

    pub fn unknown(op: Op) -> Self {
        Self { op, ret: None }
    }
}

impl<Op: Debug, Ret: Debug> Debug for SpecOp<Op, Ret> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ret {
            Some(ret) => write!(f, "{:?} -> {ret:?}", self.op),
            None => self.op.fmt(f),
        }
    }
}

impl<Op: Debug, Ret: Debug> Hash for SpecOp<Op, Ret> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        format!("{self:?}").hash(hasher);
    }
}

impl<Op: Debug + PartialEq, Ret: Debug + PartialEq> PartialEq for SpecOp<Op, Ret> {
    fn eq(&self, other: &Self) -> bool {
        // Equal values can print differently, and would then have different hashes.
        self.op == other.op && self.ret == other.ret && format!("{self:?}") == format!("{other:?}")
    }
}

impl<Op: Debug + PartialEq, Ret: Debug + PartialEq> Eq for SpecOp<Op, Ret> {}

impl<S> Model for Spec<S>
where
    S: SequentialSpec + Clone + PartialEq + Hash + Debug + Send + Sync,
    S::Op: Clone + PartialEq + Debug + Send + Sync,
    S::Ret: Clone + Debug + Send + Sync,
{
    type State = Self;
    type Op = SpecOp<S::Op, S::Ret>;

    fn initial(&self) -> Self {
        self.clone()
    }

    fn step(&self, state: &Self, op: &Self::Op) -> Option<Self> {
        let mut next = state.clone();
        match &op.ret {
            Some(ret) => next.0.is_valid_step(&op.op, ret).then_some(next),
            None => {
                next.0.invoke(&op.op);
                Some(next)
            }
        }
    }

    fn forget(&self, op: &Self::Op) -> Self::Op {
        SpecOp::unknown(op.op.clone())
    }

    fn refusal(&self, state: &Self, op: &Self::Op) -> String {
        let expected = state.0.clone().invoke(&op.op);
        format!("{op:?}, but {state:?} returns {expected:?}")
    }
}

#[cfg(test)]
mod tests {
    use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
    use stateright::semantics::vec::{VecOp, VecRet};
    use stateright::semantics::write_once_register::{WORegister, WORegisterOp, WORegisterRet};

    use super::*;
    use crate::{Operation, Options, Verdict, check};

    fn at<Op, Ret>(time: u64, op: Op, ret: Ret) -> Operation<SpecOp<Op, Ret>> {
        Operation::completed(SpecOp::completed(op, ret), time, time)
    }

    fn assert_only_last_is_impossible<M: Model>(model: &M, history: &[Operation<M::Op>]) {
        let verdict = check(model, &history[..history.len() - 1], &Options::default());
        assert!(matches!(verdict, Verdict::Holds { .. }), "{verdict:?}");
        let verdict = check(model, history, &Options::default());
        assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict:?}");
    }

    #[test]
    fn an_unknown_write_may_take_effect_late_but_is_not_undone() {
        let read = |time, value| at(time, RegisterOp::Read, RegisterRet::ReadOk(value));
        let write = Operation::unknown(SpecOp::unknown(RegisterOp::Write('b')), 0);
        let history = [write, read(1, 'a'), read(2, 'b'), read(3, 'a')];
        assert_only_last_is_impossible(&Spec::new(Register('a')), &history);
    }

    #[test]
    fn a_write_once_register_rejects_a_second_value() {
        let history = [
            at(0, WORegisterOp::Write(1), WORegisterRet::WriteOk),
            at(1, WORegisterOp::Write(2), WORegisterRet::WriteFail),
            at(2, WORegisterOp::Write(3), WORegisterRet::WriteOk),
        ];
        assert_only_last_is_impossible(&Spec::new(WORegister(None)), &history);
    }

    #[test]
    fn a_pop_with_a_forgotten_result_removes_one_element() {
        let model = Spec::new(vec![1, 2]);
        let pop = model.forget(&SpecOp::completed(VecOp::Pop, VecRet::PopOk(Some(9))));
        let history = [
            Operation::unknown(pop, 0),
            at(1, VecOp::Len, VecRet::LenOk(1)),
            at(2, VecOp::Len, VecRet::LenOk(0)),
        ];
        assert_only_last_is_impossible(&model, &history);
    }
}
