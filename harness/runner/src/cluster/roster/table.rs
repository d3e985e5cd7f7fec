//! The table of members, out of which a member is taken while its process is created.
//!
//! Creating a process is slow, so it must not happen under the table's lock. But nothing else may see or change the member
//! meanwhile: it would alter files under the new process, report the old exit, or miss the new process with a fault. So the
//! launch owns the member, and whoever needs that member waits for its return without holding the lock.
//!
//! Taking a member out needs all members, so only one is out at a time, and a launch sees the result of every earlier one.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::PoisonError;

use tokio::sync::{MappedMutexGuard, Mutex, MutexGuard, Notify};

pub(in crate::cluster) struct Table<T> {
    members: Mutex<BTreeMap<String, T>>,
    absent: std::sync::Mutex<Option<Absent<T>>>,
    returned: Notify,
}

/// The member that is missing from the map.
enum Absent<T> {
    Taken(String),
    /// A destructor cannot wait for the map's lock, so the next holder of the lock puts the member back.
    Returned(String, T),
}

/// A member that is out of the table until this is dropped. Its holder must not wait for this member, or for all members.
pub(in crate::cluster) struct Taken<'a, T> {
    table: &'a Table<T>,
    /// `None` only in the destructor.
    entry: Option<(String, T)>,
}

impl<T> Table<T> {
    pub(super) fn new(members: BTreeMap<String, T>) -> Self {
        Self {
            members: Mutex::new(members),
            absent: std::sync::Mutex::new(None),
            returned: Notify::new(),
        }
    }

    /// Locks the table once it has all members.
    pub(super) async fn lock(&self) -> MutexGuard<'_, BTreeMap<String, T>> {
        self.lock_with(|_| true).await
    }

    /// Locks the table once this member is not out. `None` if there is no such member.
    pub(super) async fn member(&self, name: &str) -> Option<MappedMutexGuard<'_, T>> {
        let members = self.lock_with(|taken| taken == name).await;
        MutexGuard::try_map(members, |members| members.get_mut(name)).ok()
    }

    /// `None` if the table is locked, or a member is out.
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, BTreeMap<String, T>>> {
        let mut members = self.members.try_lock().ok()?;
        self.put_back(&mut members).is_none().then_some(members)
    }

    /// Takes a member out, and releases `members`, which is this table's [lock](Self::lock).
    pub(super) fn take(
        &self,
        mut members: MutexGuard<'_, BTreeMap<String, T>>,
        name: &str,
    ) -> Option<Taken<'_, T>> {
        let entry = members.remove_entry(name)?;
        let earlier = self.absent().replace(Absent::Taken(name.to_owned()));
        assert!(
            earlier.is_none(),
            "the lock is granted only with all members"
        );
        Some(Taken {
            table: self,
            entry: Some(entry),
        })
    }

    async fn lock_with(
        &self,
        is_needed: impl Fn(&str) -> bool,
    ) -> MutexGuard<'_, BTreeMap<String, T>> {
        loop {
            // Created before the check, so that no return is missed.
            let returned = self.returned.notified();
            let mut members = self.members.lock().await;
            let taken = self.put_back(&mut members);
            if !taken.is_some_and(|name| is_needed(&name)) {
                return members;
            }
            drop(members);
            returned.await;
        }
    }

    /// Puts a returned member back into the map. Returns the name of the member that is still out, if any.
    fn put_back(&self, members: &mut BTreeMap<String, T>) -> Option<String> {
        let mut absent = self.absent();
        if let Some(Absent::Taken(name)) = &*absent {
            return Some(name.clone());
        }
        if let Some(Absent::Returned(name, member)) = absent.take() {
            members.insert(name, member);
        }
        None
    }

    fn absent(&self) -> std::sync::MutexGuard<'_, Option<Absent<T>>> {
        self.absent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Deref for Taken<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.entry.as_ref().expect("the member is out").1
    }
}

impl<T> DerefMut for Taken<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.entry.as_mut().expect("the member is out").1
    }
}

impl<T> Drop for Taken<'_, T> {
    fn drop(&mut self) {
        if let Some((name, member)) = self.entry.take() {
            *self.table.absent() = Some(Absent::Returned(name, member));
            self.table.returned.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use futures_util::FutureExt as _;

    use super::*;

    fn table() -> Table<u32> {
        Table::new([("m1".to_owned(), 0), ("m2".to_owned(), 0)].into())
    }

    async fn take<'a>(table: &'a Table<u32>, name: &str) -> Taken<'a, u32> {
        table.take(table.lock().await, name).unwrap()
    }

    #[tokio::test]
    async fn a_launch_delays_only_those_who_need_its_member() {
        let table = table();
        let mut taken = take(&table, "m1").await;
        let mut own = pin!(async { *table.member("m1").await.unwrap() });
        let mut all = pin!(async { table.lock().await.clone() });
        assert_eq!(own.as_mut().now_or_never(), None);
        assert_eq!(all.as_mut().now_or_never(), None);
        assert!(table.try_lock().is_none());

        // The waiters do not hold the lock.
        *table.member("m2").now_or_never().unwrap().unwrap() = 2;
        assert!(table.member("m3").now_or_never().unwrap().is_none());

        *taken = 1;
        drop(taken);
        assert_eq!(own.await, 1);
        assert!(all.await.into_values().eq([1, 2]));
    }

    #[tokio::test]
    async fn a_canceled_launch_returns_its_member_even_while_the_table_is_locked() {
        let table = table();
        let mut launch = Box::pin(async {
            let mut taken = take(&table, "m1").await;
            *taken = 1;
            std::future::pending::<()>().await;
        });
        assert_eq!(launch.as_mut().now_or_never(), None);
        let other = table.member("m2").await;
        drop(launch);
        drop(other);
        assert_eq!(table.try_lock().unwrap()["m1"], 1);
    }

    #[tokio::test]
    async fn an_unknown_member_is_not_waited_for() {
        let table = table();
        assert!(table.take(table.lock().await, "m3").is_none());
        assert_eq!(table.try_lock().unwrap().len(), 2);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_launch_sees_the_results_of_all_earlier_ones() {
        let table = Arc::new(table());
        let mut tasks = tokio::task::JoinSet::new();
        for name in ["m1", "m2", "m1", "m2"] {
            let table = table.clone();
            tasks.spawn(async move {
                for _ in 0..100 {
                    let members = table.lock().await;
                    let latest = members["m1"].max(members["m2"]);
                    let mut taken = table.take(members, name).unwrap();
                    tokio::task::yield_now().await;
                    *taken = latest + 1;
                }
            });
        }
        tasks.join_all().await;
        assert_eq!(table.lock().await.values().max(), Some(&400));
    }
}
