//! Links between real processes that dial and echo: open, cut in every shape, and slow.

mod cluster;
mod cuts;
mod links;
mod proxies;
mod shapes;
mod slow;
