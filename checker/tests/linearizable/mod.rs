//! The linearizability check against hand-written histories, a brute-force oracle and a simulated
//! store.

mod against_oracle;
mod by_hand;
mod contradictions;
mod oracle;
mod simulated;
mod unknown_writes;
mod zones;
mod zones_history;
