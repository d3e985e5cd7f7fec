//! Hides a model's exact methods, so that tests reach the search.

use linearizability::Model;

#[derive(Clone)]
pub(super) struct Searched<M>(pub(super) M);

impl<M: Model> Model for Searched<M> {
    type State = M::State;
    type Op = M::Op;

    fn initial(&self) -> M::State {
        self.0.initial()
    }

    fn step(&self, state: &M::State, op: &M::Op) -> Option<M::State> {
        self.0.step(state, op)
    }

    fn is_read_only(&self, op: &M::Op) -> bool {
        self.0.is_read_only(op)
    }
}
