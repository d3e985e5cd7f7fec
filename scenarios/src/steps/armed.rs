//! Faults that are armed in a process and fire when it reaches a given point.

use failpoints::trace::{Act, Edge, Returns};
use serde::{Deserialize, Serialize};

use super::Target;
use super::stages::Stage;
use crate::draw::{HOUR, MS, Unit};
use crate::field::Field;
use crate::fields::Fields;
use crate::names::nearest;
use crate::stores::pin::{StoreKind, StorePin};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Arm {
    /// The name by which other steps refer to the fault.
    pub fault: String,
    pub target: Target,
    /// The name of the stage that the location was taken from, since two stages can have the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    /// The function or system call at which the fault fires. This works without failpoint support.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Place>,
    /// The name of the failpoint at which the fault fires, for gofail builds and the embedded store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<String>,
    /// The hit on which the fault first fires: 3 means the third time that a member reaches the location.
    pub hit: u64,
    /// How many times the fault fires; 0 means unlimited.
    pub times: u64,
    /// Fire only on calls made, directly or indirectly, by a function that matches this pattern.
    /// `CALLER > CALLEE` narrows this to the direct calls from one function to another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub called_from: Option<String>,
    pub act: Act,
    /// Whether the run can pass even if the fault never fires.
    #[serde(default)]
    pub optional: bool,
}

/// A function or system call at which a fault can fire.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "in", rename_all = "snake_case")]
pub enum Place {
    /// A function of the binary.
    Symbol {
        /// Alternative name patterns, since names differ between releases. The first that matches is used.
        symbol: Vec<String>,
        edge: Edge,
    },
    Syscall {
        /// The names of the system calls to match.
        call: Vec<String>,
        /// Match only system calls on a path that matches this pattern, in which `*` is a wildcard. A pattern without a
        /// `/` applies to the path's last component. `FROM > TO` matches the two paths of a rename.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        path: Option<String>,
        edge: Edge,
    },
}

const EDGES: [(&str, Edge); 2] = [("entry", Edge::Entry), ("return", Edge::Return)];

const RETURNS: [(&str, Returns); 3] = [
    ("nothing", Returns::Nothing),
    ("zero", Returns::Zero),
    ("one", Returns::One),
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Binding<'a> {
    Place(&'a Place),
    /// The fault is injected through the failpoint with this name.
    Point(&'a str),
}

impl Arm {
    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        let stage = Stage::read(f);
        let target = match stage {
            Some(stage) => f.target_or(stage.target),
            None => f.target(),
        };
        let fault = f.string("fault");
        let (at, point) = match stage {
            Some(stage) => place_of_stage(f, stage),
            None => place(f),
        };
        let act = f.kind("act", &ACTS);
        let hit = f.count("hit", 1..=1_000_000, stage.map_or(1, Stage::hit));
        // By default, `skip` and `report` fire on every hit, and the others once.
        let always = matches!(act, Some("skip" | "report"));
        let times = f.count("times", 0..=1_000_000, u64::from(!always));
        let called_from = f
            .optional("called_from")
            .or_else(|| stage?.site.called_from().map(str::to_owned));
        if called_from.is_some() && at.is_none() {
            f.problem("\"called_from\" requires \"symbol\" or \"call\"");
        }
        let arm = Self {
            fault,
            target,
            stage: stage.map(|stage| stage.name.to_owned()),
            at,
            point,
            hit,
            times,
            called_from,
            act: self::act(f, act.unwrap_or("kill")),
            optional: f.boolean("optional", false),
        };
        if arm.at.is_none() && arm.point.is_some() && !arm.fits_points() {
            f.problem("a fault with only a failpoint (\"point\") supports only the actions kill, hold and report");
        }
        if !arm.fits_points() {
            let why = "this is ignored, since failpoints support only kill, hold and report";
            f.warn_ignored("point", why);
        }
        if act == Some("kill") && arm.times != 1 {
            let why = "this is ignored, since the fault ends with the process that it kills";
            f.warn_ignored("times", why);
        }
        if arm.act == Act::Report && !arm.optional {
            let why = "this is ignored, since a run passes without any hit to report; wait for one with `when`";
            f.warn_ignored("optional", why);
        }
        arm
    }

    /// Whether this fault can be injected through a failpoint, which can only hold a thread, kill the process or report
    /// the hit. `called_from` is ignored, since a failpoint is a single location.
    pub(crate) fn fits_points(&self) -> bool {
        matches!(self.act, Act::Kill | Act::Hold { .. } | Act::Report)
    }

    /// Selects the injection mechanism for this store, and assumes that a store with failpoints has this fault's.
    pub fn binding(&self, store: &StorePin) -> Result<Binding<'_>, String> {
        let failpoints = if store.points {
            self.point.as_slice()
        } else {
            &[]
        };
        self.binding_among(store, failpoints)
    }

    /// Selects the injection mechanism for a binary that has these failpoints.
    pub fn binding_among(
        &self,
        store: &StorePin,
        failpoints: &[String],
    ) -> Result<Binding<'_>, String> {
        let fault = &self.fault;
        if let Some(point) = &self.point
            && self.fits_points()
            && failpoints.contains(point)
        {
            return Ok(Binding::Point(point));
        }
        match &self.at {
            Some(Place::Symbol { symbol, .. }) if store.kind == StoreKind::Embedded => {
                Err(format!(
                    "{fault:?} is at the function {}, which the embedded store does not have",
                    symbol.join(" or ")
                ))
            }
            Some(place) => Ok(Binding::Place(place)),
            None => {
                let point = self.point.as_deref().unwrap_or_default();
                let lack = if failpoints.is_empty() {
                    "has no failpoints".to_owned()
                } else {
                    let known: Vec<_> = failpoints.iter().map(String::as_str).collect();
                    format!("does not have it{}", nearest(point, &known))
                };
                Err(format!(
                    "{fault:?} is at the failpoint {point}, but {} {lack}",
                    store.spec
                ))
            }
        }
    }
}

impl Arm {
    /// Names the location at which the fault is injected, such as `pwrite64 on db.tmp*`.
    pub fn describe_location(&self, binding: Binding<'_>) -> String {
        let mut text = match binding {
            Binding::Point(point) => format!("the failpoint {point}"),
            Binding::Place(Place::Symbol { symbol, .. }) => symbol.join(" or "),
            Binding::Place(Place::Syscall { call, path, .. }) => {
                let path = path.as_ref().map(|path| format!(" on {path}"));
                call.join(" or ") + &path.unwrap_or_default()
            }
        };
        if let (Binding::Place(_), Some(caller)) = (binding, &self.called_from) {
            text += &format!(" called from {caller}");
        }
        match self.stage() {
            Some(stage) => format!("the stage {} at {text}", stage.name),
            None => text,
        }
    }
}

/// The actions of an armed fault, each with its own fields.
const ACTS: [(&str, &[&str]); 6] = [
    ("kill", &[]),
    ("hold", &["for"]),
    ("skip", &["returns"]),
    ("report", &[]),
    ("fail", &["errno"]),
    ("short", &["bytes", "errno"]),
];

fn act(f: &mut Fields<'_, '_>, kind: &str) -> Act {
    let errno = |f: &mut Fields<'_, '_>| f.optional("errno").unwrap_or_else(|| "EIO".into());
    match kind {
        "hold" => {
            let why = "the longest time for which to block the thread";
            let for_ms = f.number("for", "act.for_ms", Unit::Millis, MS..=HOUR, why);
            Act::Hold { for_ms }
        }
        "skip" => {
            let why = "the binary does not say whether the function has results; allowed: \
                       nothing, zero, one";
            let returns = f
                .require("returns", why)
                .and_then(|field| field.word("result", &RETURNS));
            Act::Skip {
                returns: returns.unwrap_or_default(),
            }
        }
        "report" => Act::Report,
        "fail" => Act::Fail { errno: errno(f) },
        "short" => Act::Short {
            bytes: f.number("bytes", "act.bytes", Unit::Count, 0..=1 << 30, "how many"),
            errno: errno(f),
        },
        _ => Act::Kill,
    }
}

fn place_of_stage(f: &mut Fields<'_, '_>, stage: &Stage) -> (Option<Place>, Option<String>) {
    for name in [
        "symbol",
        "call",
        "path",
        "point",
        "edge",
        "called_from",
        "hit",
    ] {
        if f.take(name).is_some() {
            f.problem(format!(
                "\"stage\" is a whole location; remove it or {name:?}"
            ));
        }
    }
    (Some(stage.place()), Some(stage.point.to_owned()))
}

/// Reads the fault's location: a function or system call, a failpoint, or both.
fn place(f: &mut Fields<'_, '_>) -> (Option<Place>, Option<String>) {
    let symbol = f.take("symbol").map(|field| alternatives(&field));
    let call = f.take("call").map(|field| alternatives(&field));
    let path = f.optional("path");
    if let Some(path) = &path {
        // A system call's path is absolute.
        super::damage::reject_outside(f, "path", path.trim_start_matches('/'));
    }
    let point = f.take("point").map(|field| point(&field));
    let edge = f.take("edge");
    let given = [("path", path.is_some()), ("edge", edge.is_some())];
    let edge = edge
        .and_then(|field| field.word("edge", &EDGES))
        .unwrap_or_default();
    let at = match (symbol, call) {
        (Some(symbol), None) => {
            if path.is_some() {
                f.problem("\"path\" requires \"call\"");
            }
            Some(Place::Symbol { symbol, edge })
        }
        (None, Some(call)) => Some(Place::Syscall { call, path, edge }),
        (None, None) if point.is_some() => {
            for (field, _) in given.iter().filter(|(_, given)| *given) {
                f.problem(format!(
                    "{field:?} does not apply to a fault with only a failpoint (\"point\")"
                ));
            }
            None
        }
        _ => {
            f.problem(
                "set a location: either \"symbol\", a function, or \"call\", a system call; and \"point\", \
                 a failpoint, if there is one; or only \"stage\"",
            );
            None
        }
    };
    (at, point)
}

fn point(field: &Field<'_>) -> String {
    let name = field.string().unwrap_or_default();
    if EDGES.iter().any(|(edge, _)| *edge == name) {
        field.problem(format!(
            "\"point\" is the name of a failpoint: the end of a function is \"edge\" = {name:?}"
        ));
    }
    if name.is_empty() {
        field.problem("the name is empty");
    }
    name
}

/// Reads one function or system call name, or an array of them. Other arrays in a scenario are sampled from, but here
/// all names are kept, since they differ between releases.
pub(super) fn alternatives(field: &Field<'_>) -> Vec<String> {
    let names = field.string_choices().unwrap_or_default();
    if names.iter().any(|name| name.trim().is_empty()) {
        field.problem("a name is empty");
    }
    names
}
