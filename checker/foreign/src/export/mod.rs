//! Exports histories: [`jepsen_edn`] for tools that read Jepsen's format, [`own_jsonl`] for `gauntlet check`.
//!
//! An [imported](crate::import) history keeps its verdict when it is exported. Anything that the format
//! cannot express is an error, unless omitting it cannot cause a false violation; it is then counted and
//! reported. A truncated history stays truncated.

mod jepsen_edn;
mod own_jsonl;

pub use jepsen_edn::jepsen_edn;
pub use own_jsonl::own_jsonl;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exported {
    pub operations: u64,
    /// A description and a count for each kind of item that was omitted or changed.
    pub left_out: Vec<(String, u64)>,
}

impl Exported {
    fn leave_out(&mut self, what: &str, number: u64) {
        if number > 0 {
            self.left_out.push((what.to_owned(), number));
        }
    }
}
