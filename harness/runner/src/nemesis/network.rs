//! Selects the links of a network step, and applies its fault to them.

use std::collections::BTreeSet;

use anyhow::bail;
use failpoints::network::{CLIENTS, Effect, How, Link, shapes};
use scenarios::plan::{Clients, Cut, DropConnections, Shape, SlowLink, Target};

use super::Nemesis;
use super::verify::Route;

impl Nemesis {
    pub async fn cut(&self, step: usize, cut: &Cut, targets: &[String]) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let (to, shape) = (cut.to.as_ref(), cut.shape);
        let links = self.links(targets, to, shape, cut.clients).await;
        if let (How::Reset, Shape::Isolate, None, Clients::Spared) =
            (cut.how, shape, to, cut.clients)
        {
            // This kind of cut also covers the links to members that join later.
            if links.is_ok() || self.last_join.is_none_or(|join| join < step) {
                self.verify_links(step, "cut", &links?).await?;
            }
            for target in targets {
                cluster.cut(target).await?;
            }
            return Ok(String::new());
        }
        let links = links?;
        self.verify_links(step, "cut", &links).await?;
        self.step_notes.note_links(&links);
        let spelled = spell(&links);
        cluster
            .break_links(targets, links, Effect::Cut(cut.how))
            .await?;
        Ok(spelled)
    }

    pub(super) async fn slow_link(
        &self,
        step: usize,
        slow: &SlowLink,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let shape = match slow.to {
            Some(_) => Shape::OneWay,
            None => Shape::Isolate,
        };
        let to = slow.to.as_ref();
        let links = self.links(targets, to, shape, slow.clients).await?;
        let route = Route::Links {
            links: links.clone(),
            needs_dialler: true,
        };
        self.verify_route(step, "slow_link", route).await?;
        self.step_notes.note_links(&links);
        let spelled = spell(&links);
        let cluster = self.admin.cluster();
        cluster
            .break_links(targets, links, Effect::Slow(slow.slow))
            .await?;
        Ok(spelled)
    }

    pub(super) async fn drop_connections(
        &self,
        step: usize,
        drop: &DropConnections,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let to = drop.to.as_ref();
        let links = self
            .links(targets, to, Shape::Isolate, drop.clients)
            .await?;
        self.verify_links(step, "drop_connections", &links).await?;
        self.step_notes.note_links(&links);
        self.admin.cluster().drop_connections(&links).await?;
        Ok(format!("dropped the connections of {}", spell(&links)))
    }

    async fn verify_links(
        &self,
        step: usize,
        action: &'static str,
        links: &BTreeSet<Link>,
    ) -> anyhow::Result<()> {
        let route = Route::Links {
            links: links.clone(),
            needs_dialler: false,
        };
        self.verify_route(step, action, route).await
    }

    /// The links between current members, or to their clients, that a step selects. Fails if there are none.
    async fn links(
        &self,
        subjects: &[String],
        to: Option<&Target>,
        shape: Shape,
        clients: Clients,
    ) -> anyhow::Result<BTreeSet<Link>> {
        let cluster = self.admin.cluster();
        let mut names = cluster.names().await;
        if matches!(shape, Shape::Isolate | Shape::OneWay) {
            names.extend(cluster.linked_services());
            names.extend(cluster.leaving().await);
        }
        let mut to = match to {
            Some(to) => Some(self.resolve(to).await?),
            None => None,
        };
        if let Some(to) = &mut to {
            to.retain(|name| names.contains(name) || cluster.is_service(name));
        }
        let links = links(&names, subjects, to.as_deref(), shape, clients);
        if links.is_empty() {
            bail!("the step's `target` and `to` select no network link");
        }
        Ok(links)
    }
}

fn links(
    names: &[String],
    subjects: &[String],
    to: Option<&[String]>,
    shape: Shape,
    clients: Clients,
) -> BTreeSet<Link> {
    let start = names.iter().position(|name| subjects.first() == Some(name));
    let mut ring = names.to_vec();
    ring.rotate_left(start.unwrap_or(0));
    let others = || -> Vec<String> {
        let others = names.iter().filter(|name| !subjects.contains(name));
        others.cloned().collect()
    };
    let mut links = BTreeSet::new();
    if clients != Clients::Only {
        links = match (shape, to) {
            (Shape::Isolate, None) => shapes::between(subjects, names),
            (Shape::Isolate, Some(to)) => shapes::between(subjects, to),
            (Shape::OneWay, to) => shapes::one_way(subjects, to.unwrap_or(&others())),
            (Shape::Halves, _) => shapes::halves(&ring, shapes::minority(&ring)),
            (Shape::Bridge, _) => shapes::bridge(&ring, &ring[0]),
            (Shape::Ring, _) => shapes::ring(&ring),
        };
    }
    if clients != Clients::Spared {
        links.extend(match shape {
            Shape::OneWay => shapes::one_way(subjects, &[CLIENTS]),
            Shape::Halves => shapes::between(shapes::minority(&ring), &[CLIENTS]),
            _ => shapes::between(subjects, &[CLIENTS]),
        });
    }
    links
}

/// Formats links, for example `m1↔m2, m1→m3`.
fn spell(links: &BTreeSet<Link>) -> String {
    let spelled = links.iter().filter_map(|link| {
        if !links.contains(&link.reversed()) {
            return Some(link.to_string());
        }
        // List a bidirectional link only once.
        (link.from <= link.to).then(|| link.to_string().replace('→', "↔"))
    });
    spelled.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    fn spelled(subjects: &[&str], to: Option<&[&str]>, shape: Shape, clients: Clients) -> String {
        let all = names(&["m1", "m2", "m3"]);
        let to = to.map(names);
        let links = links(&all, &names(subjects), to.as_deref(), shape, clients);
        spell(&links)
    }

    #[test]
    fn each_shape_cuts_the_expected_links() {
        use Clients::{Also, Only, Spared};
        let cases = [
            (
                spelled(&["m2"], None, Shape::Isolate, Spared),
                "m1↔m2, m2↔m3",
            ),
            (
                spelled(&["m2"], Some(&["m3"]), Shape::Isolate, Spared),
                "m2↔m3",
            ),
            (
                spelled(&["m2"], None, Shape::OneWay, Spared),
                "m2→m1, m2→m3",
            ),
            (
                spelled(&["m1", "m3"], Some(&["m2"]), Shape::OneWay, Spared),
                "m1→m2, m3→m2",
            ),
            (
                spelled(&["m3"], None, Shape::Halves, Spared),
                "m1↔m3, m2↔m3",
            ),
            (spelled(&["m2"], None, Shape::Bridge, Spared), "m1↔m3"),
            (
                spelled(&["m2"], None, Shape::Ring, Spared),
                "m1→m3, m2→m1, m3→m2",
            ),
            (spelled(&["m1"], None, Shape::OneWay, Only), "m1→clients"),
            (
                spelled(&["m1"], None, Shape::Isolate, Also),
                "clients↔m1, m1↔m2, m1↔m3",
            ),
        ];
        for (found, expected) in cases {
            assert_eq!(found, expected);
        }
    }
}
