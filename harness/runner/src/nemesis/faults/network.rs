//! Selects the links of a network step, and applies its fault to them.

use std::collections::BTreeSet;

use anyhow::bail;
use failpoints::network::{CLIENTS, Effect, How, Link, shapes};
use scenarios::plan::{Action, Clients, Cut, DropConnections, Plan, Shape, SlowLink, Target};

use super::verify::{Deferred, Route};
use crate::nemesis::context::StepContext;

#[derive(Clone)]
pub(in crate::nemesis) struct LinkFaults {
    /// The index of the last step that adds a member, or `usize::MAX` if one runs in the background or more rounds
    /// are generated.
    last_join: Option<usize>,
    deferred: Deferred,
}

impl LinkFaults {
    pub(super) fn new(plan: &Plan, deferred: Deferred) -> Self {
        Self {
            last_join: last_join(plan),
            deferred,
        }
    }

    pub(in crate::nemesis) async fn cut(
        &self,
        context: &StepContext<'_>,
        cut: &Cut,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let cluster = context.admin.cluster();
        let (to, shape) = (cut.to.as_ref(), cut.shape);
        let links = select_links(context, targets, to, shape, cut.clients).await;
        if let (How::Reset, Shape::Isolate, None, Clients::Spared) =
            (cut.how, shape, to, cut.clients)
        {
            // This kind of cut also covers the links to members that join later.
            if links.is_ok() || self.last_join.is_none_or(|join| join < context.step) {
                self.verify_links(context, "cut", &links?).await?;
            }
            for target in targets {
                cluster.network().cut(target).await?;
            }
            return Ok(String::new());
        }
        let links = links?;
        self.verify_links(context, "cut", &links).await?;
        context.note_links(&links);
        let spelled = spell(&links);
        cluster
            .network()
            .break_links(targets, links, Effect::Cut(cut.how))
            .await?;
        Ok(spelled)
    }

    pub(in crate::nemesis) async fn slow_link(
        &self,
        context: &StepContext<'_>,
        slow: &SlowLink,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let shape = match slow.to {
            Some(_) => Shape::OneWay,
            None => Shape::Isolate,
        };
        let to = slow.to.as_ref();
        let links = select_links(context, targets, to, shape, slow.clients).await?;
        let route = Route::Links {
            links: links.clone(),
            needs_dialler: true,
        };
        self.deferred
            .verify_route(context.admin, context.step, "slow_link", route)
            .await?;
        context.note_links(&links);
        let spelled = spell(&links);
        let cluster = context.admin.cluster();
        cluster
            .network()
            .break_links(targets, links, Effect::Slow(slow.slow))
            .await?;
        Ok(spelled)
    }

    pub(in crate::nemesis) async fn drop_connections(
        &self,
        context: &StepContext<'_>,
        drop: &DropConnections,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let to = drop.to.as_ref();
        let links = select_links(context, targets, to, Shape::Isolate, drop.clients).await?;
        self.verify_links(context, "drop_connections", &links)
            .await?;
        context.note_links(&links);
        context
            .admin
            .cluster()
            .network()
            .drop_connections(&links)
            .await?;
        Ok(format!("dropped the connections of {}", spell(&links)))
    }

    async fn verify_links(
        &self,
        context: &StepContext<'_>,
        action: &'static str,
        links: &BTreeSet<Link>,
    ) -> anyhow::Result<()> {
        let route = Route::Links {
            links: links.clone(),
            needs_dialler: false,
        };
        self.deferred
            .verify_route(context.admin, context.step, action, route)
            .await
    }
}

/// The links between current members, or to their clients, that a step selects. Fails if there are none.
async fn select_links(
    context: &StepContext<'_>,
    subjects: &[String],
    to: Option<&Target>,
    shape: Shape,
    clients: Clients,
) -> anyhow::Result<BTreeSet<Link>> {
    let cluster = context.admin.cluster();
    let mut names = cluster.roster().names().await;
    if matches!(shape, Shape::Isolate | Shape::OneWay) {
        names.extend(cluster.host().linked_services());
        names.extend(cluster.roster().leaving().await);
    }
    let mut to = match to {
        Some(to) => Some(context.resolve(to).await?),
        None => None,
    };
    if let Some(to) = &mut to {
        to.retain(|name| names.contains(name) || cluster.host().is_service(name));
    }
    let links = links(&names, subjects, to.as_deref(), shape, clients);
    if links.is_empty() {
        bail!("the step's `target` and `to` select no network link");
    }
    Ok(links)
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

fn last_join(plan: &Plan) -> Option<usize> {
    let steps = plan.steps.iter().enumerate();
    let joins = steps.filter(|(_, step)| matches!(step.action, Action::MemberAdd { .. }));
    joins
        .map(|(index, step)| {
            if step.background || plan.more_rounds.is_some() {
                usize::MAX
            } else {
                index
            }
        })
        .max()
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
