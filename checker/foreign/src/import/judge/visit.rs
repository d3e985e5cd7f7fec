//! Passes each independent object of a history, with its model, to code that is generic over models. A report uses this
//! to draw the order.

use super::words::Describe;
use super::{initial, registers};
use crate::import::{History, Objects, Values};
use linearizability::models::{
    KeyValue, MultiRegister, Mutex, Queue, Set, Value, VersionedRegister,
};
use linearizability::{Model, Operation};

pub trait ObjectVisitor {
    /// `objects` has the indexes of each object's operations. `describe` gives the part of a state that matters to an
    /// operation.
    fn visit<M: Model>(
        self,
        model: &M,
        history: &[Operation<M::Op>],
        objects: &[Vec<usize>],
        describe: impl Fn(&M::State, &M::Op) -> String,
    );
}

/// Does nothing for histories of etcd or of lists, which have no [`Model`].
pub fn visit_objects(history: &History, initial: Option<&str>, visitor: impl ObjectVisitor) {
    match history {
        History::Registers(all) => {
            let (initial, values) = parse_initial(initial, &all.values);
            visit(&registers(initial), all, &values, visitor);
        }
        History::MultiRegisters(all) => {
            let (initial, values) = parse_initial(initial, &all.values);
            visit(&MultiRegister { initial }, all, &values, visitor);
        }
        History::VersionedRegisters(all) => visit(&VersionedRegister, all, &all.values, visitor),
        History::KeyValue(all) => visit(&KeyValue::default(), all, &all.values, visitor),
        History::Sets(all) => visit(&Set::default(), all, &all.values, visitor),
        History::Queues(all) => visit(&Queue, all, &all.values, visitor),
        History::Mutexes(all) => visit(&Mutex, all, &all.values, visitor),
        History::ListAppend(_) | History::Etcd(_) => {}
    }
}

/// The initial value, and a copy of `values` that includes it.
fn parse_initial(text: Option<&str>, values: &Values) -> (Value, Values) {
    let mut values = values.clone();
    let value = text.and_then(|text| initial::value(text, &mut values));
    (value, values)
}

fn visit<M: Describe>(
    model: &M,
    all: &Objects<M::Op>,
    values: &Values,
    visitor: impl ObjectVisitor,
) {
    let mut objects = vec![Vec::new(); all.names.len().max(1)];
    for (index, object) in all.objects.iter().enumerate() {
        objects[*object as usize].push(index);
    }
    visitor.visit(model, &all.operations, &objects, |state, op| {
        model.state_for(state, op, values)
    });
}
