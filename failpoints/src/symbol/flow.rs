//! The control flow within a function: its basic blocks, and the branches and error checks that lead to them.

use std::collections::{BTreeSet, VecDeque};

use iced_x86::{FlowControl, Instruction, Mnemonic};

use super::code::target;

/// The number of conditional branches before an instruction that count as its guards.
const GUARDS_MAX: usize = 2;

/// A control-flow graph, whose nodes are the indexes of instructions.
#[derive(Debug)]
pub(super) struct FlowGraph {
    successors: Vec<Vec<usize>>,
    predecessors: Vec<Vec<usize>>,
}

impl FlowGraph {
    pub(super) fn of(code: &[Instruction]) -> Self {
        let mut graph = Self {
            successors: vec![Vec::new(); code.len()],
            predecessors: vec![Vec::new(); code.len()],
        };
        let mut switch = None;
        for (index, instruction) in code.iter().enumerate() {
            // Jump tables are not read. Code that nothing else leads to counts as a case of the preceding switch.
            if let (Some(switch), []) = (switch, &graph.predecessors[index][..]) {
                graph.connect(switch, index);
            }
            let next = Some(index + 1).filter(|next| *next < code.len());
            let jump = target(instruction)
                .and_then(|to| code.binary_search_by_key(&to, Instruction::ip).ok());
            let successors = match instruction.flow_control() {
                FlowControl::ConditionalBranch => [next, jump],
                FlowControl::UnconditionalBranch => [jump, None],
                FlowControl::IndirectBranch => {
                    switch = Some(index);
                    continue;
                }
                FlowControl::Return | FlowControl::Interrupt | FlowControl::Exception => continue,
                _ => [next, None],
            };
            for successor in successors.into_iter().flatten() {
                graph.connect(index, successor);
            }
        }
        graph
    }

    fn connect(&mut self, from: usize, to: usize) {
        self.successors[from].push(to);
        self.predecessors[to].push(from);
    }

    pub(super) fn starts_block(&self, index: usize) -> bool {
        !matches!(self.predecessors[index][..], [only] if only + 1 == index && self.successors[only].len() == 1)
    }

    /// The instructions that can run before this one, the nearest first.
    pub(super) fn before(&self, index: usize) -> impl Iterator<Item = usize> {
        let (mut queue, mut seen) = (VecDeque::from([index]), BTreeSet::from([index]));
        let walk = std::iter::from_fn(move || {
            let next = queue.pop_front()?;
            queue.extend(
                self.predecessors[next]
                    .iter()
                    .filter(|index| seen.insert(**index)),
            );
            Some(next)
        });
        walk.skip(1)
    }

    /// The nearest branches that lead to an instruction.
    pub(super) fn guards(&self, index: usize) -> impl Iterator<Item = usize> {
        self.before(index)
            .filter(|index| self.successors[*index].len() > 1)
            .take(GUARDS_MAX)
    }

    /// If `branch` compares a word with nil, returns the instructions that run only if the word is not nil.
    pub(super) fn non_nil_path(&self, code: &[Instruction], branch: usize) -> Option<Vec<usize>> {
        let non_nil = match (code[branch].mnemonic(), &self.successors[branch][..]) {
            (Mnemonic::Je, &[next, _]) | (Mnemonic::Jne, &[_, next]) => next,
            _ => return None,
        };
        let test = code[..branch]
            .iter()
            .rfind(|earlier| earlier.rflags_modified() != 0)?;
        let is_nil_check = match test.mnemonic() {
            Mnemonic::Test => test.op0_register().is_gpr64(),
            Mnemonic::Cmp => {
                test.memory_size().size() == 8 && matches!(test.try_immediate(1), Ok(0))
            }
            _ => false,
        };
        is_nil_check.then(|| {
            let mut seen = vec![false; code.len()];
            self.visit(0, (branch, non_nil), &mut seen);
            self.visit(non_nil, (branch, non_nil), &mut seen)
        })
    }

    /// Marks and returns the unseen instructions that are reachable from `start` without the edge `cut`.
    fn visit(&self, start: usize, cut: (usize, usize), seen: &mut [bool]) -> Vec<usize> {
        let (mut open, mut visited) = (vec![start], Vec::new());
        while let Some(index) = open.pop() {
            if !std::mem::replace(&mut seen[index], true) {
                visited.push(index);
                open.extend(
                    self.successors[index]
                        .iter()
                        .filter(|next| (index, **next) != cut),
                );
            }
        }
        visited
    }
}

#[cfg(test)]
mod tests {
    use super::super::code::decode;
    use super::*;

    #[test]
    fn an_error_path_ends_where_it_joins_the_normal_path() {
        // test rax, rax; je +2; nop; nop; ret
        let code = decode(&[0x48, 0x85, 0xc0, 0x74, 2, 0x90, 0x90, 0xc3], 0).unwrap();
        let graph = FlowGraph::of(&code);
        assert_eq!(graph.non_nil_path(&code, 1), Some(vec![2, 3]));
        assert_eq!(Vec::from_iter(graph.guards(3)), [1]);
        assert_eq!(
            Vec::from_iter((0..5).filter(|index| graph.starts_block(*index))),
            [0, 2, 4]
        );
    }
}
