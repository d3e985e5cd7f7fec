//! Clusters of member processes, as clients see them.

mod auth;
mod bugs;
mod changes;
mod crashes;
mod requests;
mod watches;
