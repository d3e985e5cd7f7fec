//! The search by delta debugging that shrinks both plans and request sequences. Each brings its own reductions.

use std::ops::Range;

/// Why a search ended early.
#[derive(Debug)]
pub(crate) enum Stop {
    OutOfTime,
    Error(anyhow::Error),
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        Self::Error(error)
    }
}

pub(crate) trait Accepts<T> {
    /// Whether an input still has the failure. The last one that does is the result of the search.
    fn accepts(&mut self, input: &T, change: &str) -> Result<bool, Stop>;
}

pub(crate) struct Search<'a, T, J: ?Sized> {
    pub(crate) judge: &'a mut J,
    smallest: T,
    /// Each attempt costs real runs, so none is repeated.
    rejected: Vec<T>,
}

impl<'a, T: PartialEq, J: Accepts<T> + ?Sized> Search<'a, T, J> {
    pub(crate) fn new(input: T, judge: &'a mut J) -> Self {
        Self {
            judge,
            smallest: input,
            rejected: Vec::new(),
        }
    }

    pub(crate) fn smallest(&self) -> &T {
        &self.smallest
    }

    /// Continues from `smaller` if it has the failure.
    pub(crate) fn attempt(&mut self, smaller: T, change: &str) -> Result<bool, Stop> {
        if smaller == self.smallest || self.rejected.contains(&smaller) {
            return Ok(false);
        }
        let is_accepted = self.judge.accepts(&smaller, change)?;
        if is_accepted {
            self.smallest = smaller;
        } else {
            self.rejected.push(smaller);
        }
        Ok(is_accepted)
    }

    /// Tries removing elements of one kind in chunks: halves, then quarters, and so on down to single elements.
    pub(crate) fn remove_chunks(
        &mut self,
        name: &str,
        count: impl Fn(&T) -> usize,
        without: impl Fn(&T, Range<usize>) -> Option<T>,
    ) -> Result<(), Stop> {
        let mut size = count(&self.smallest).div_ceil(2);
        while size > 0 {
            let mut end = count(&self.smallest);
            // Start from the end: late elements are less likely to matter.
            while end > 0 {
                let start = end.saturating_sub(size);
                let before = count(&self.smallest);
                if let Some(smaller) = without(&self.smallest, start..end)
                    && count(&smaller) < before
                {
                    let change = format!("{} of {before} {name}", count(&smaller));
                    self.attempt(smaller, &change)?;
                }
                end = start.min(count(&self.smallest));
            }
            size = if size == 1 {
                0
            } else {
                size.min(count(&self.smallest)).div_ceil(2)
            };
        }
        Ok(())
    }
}
