//! Generates request fields from the protobuf descriptors. A field's name determines the values to choose from.

use client::calls::GrpcService;
use client::rpc::Credentials;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value};

use super::{Generator, LEASES, ROLES, TAKEN_URL, USERS, base64};

const DEPTH_MAX: usize = 2;

const RANGED: [&str; 4] = [
    "RangeRequest",
    "DeleteRangeRequest",
    "WatchCreateRequest",
    "Permission",
];

impl Generator {
    pub(super) fn message(&mut self, message: &MessageDescriptor, depth: usize) -> Value {
        let mut fields = Map::new();
        for oneof in message.oneofs() {
            let choices: Vec<_> = oneof
                .fields()
                .filter(|field| depth < DEPTH_MAX || !is_recursive(field, message))
                .collect();
            if !self.unusual || self.per_cent(90) {
                let field = &choices[self.stream.below(choices.len() as u64) as usize];
                let value = self.field(field, message, depth);
                fields.insert(field.json_name().to_owned(), value);
            }
        }
        for field in message.fields().filter(|f| f.containing_oneof().is_none()) {
            let chance = self.chance(&field);
            if self.per_cent(chance) {
                let value = if field.is_list() {
                    self.list(&field, message, depth)
                } else {
                    self.field(&field, message, depth)
                };
                fields.insert(field.json_name().to_owned(), value);
            }
        }
        self.make_consistent(message.name(), &mut fields);
        Value::Object(fields)
    }

    /// Makes related fields consistent, and removes combinations that real clients never send.
    fn make_consistent(&mut self, message: &str, fields: &mut Map<String, Value>) {
        if message == "Compare" {
            let target = fields.keys().find_map(|field| match field.as_str() {
                "version" => Some("VERSION"),
                "createRevision" => Some("CREATE"),
                "modRevision" => Some("MOD"),
                "value" => Some("VALUE"),
                "lease" => Some("LEASE"),
                _ => None,
            });
            if !self.unusual {
                fields.insert("target".into(), target.unwrap_or("VERSION").into());
            }
        }
        // Avoids the known bug limit-before-sort, which would otherwise show in most sessions.
        let is_given = |name, default| fields.get(name).is_some_and(|value| value != default);
        if message == "RangeRequest"
            && is_given("sortTarget", "KEY")
            && !is_given("sortOrder", "NONE")
        {
            fields.remove("limit");
        }
        if self.unusual && self.per_cent(50) {
            return;
        }
        if RANGED.contains(&message) && (self.on_hot_key || self.per_cent(30)) {
            let (key, end) = self.span();
            fields.insert("key".into(), key);
            fields.insert("rangeEnd".into(), end);
        }
        for name in ["value", "lease"] {
            let ignored = format!("ignore{}{}", name[..1].to_uppercase(), &name[1..]);
            if fields.get(&ignored) == Some(&Value::Bool(true)) {
                fields.remove(name);
            }
        }
        if !self.unusual {
            fields.remove("hashedPassword");
        }
    }

    /// The probability that a field is set, in percent. Each sequence sets some optional fields often and others never,
    /// which finds bugs that need several fields at once sooner than a uniform mix does.
    fn chance(&mut self, field: &FieldDescriptor) -> u64 {
        let usual = self.usual_chance(field);
        if usual > 50 {
            return usual;
        }
        let share = self.shares.entry(field.full_name().to_owned());
        *share.or_insert_with(|| [0, usual, usual, usual + 35][self.stream.below(4) as usize])
    }

    fn usual_chance(&self, field: &FieldDescriptor) -> u64 {
        match field.name() {
            "key" | "value" | "name" | "user" | "role" | "id" | "perm" | "peer_urls" | "ttl" => 97,
            "success" => 95,
            "compare" | "failure" => 50,
            // A user with only write permission must not see the previous value.
            "prev_kv" if self.on_hot_key => 60,
            "range_end" => 40,
            // Without a lease, a lock gets one that later requests cannot refer to.
            "lease" if field.parent_message().package_name().starts_with("v3") => 90,
            "lease" | "revision" | "start_revision" => 25,
            // Few puts are valid with these set.
            "ignore_value" | "ignore_lease" => 5,
            name if name.contains("_revision") => 6,
            "is_learner" => 80,
            "watch_id" | "sort_order" | "sort_target" | "limit" => 15,
            _ if field.kind() == Kind::Bool => 25,
            _ => 80,
        }
    }

    fn list(&mut self, field: &FieldDescriptor, of: &MessageDescriptor, depth: usize) -> Value {
        // Keep lists short: a user with few permissions is rejected if any one element is denied.
        let longest = match field.name() {
            _ if self.focus == Some(GrpcService::Auth) => 1,
            "success" => 3,
            _ => 2,
        };
        let length = if self.unusual {
            self.stream.below(longest + 1)
        } else {
            1 + self.stream.below(longest)
        };
        (0..length).map(|_| self.field(field, of, depth)).collect()
    }

    pub(super) fn field(
        &mut self,
        field: &FieldDescriptor,
        of: &MessageDescriptor,
        depth: usize,
    ) -> Value {
        let unusual = self.unusual && self.per_cent(30);
        match field.kind() {
            Kind::Message(message) => self.message(&message, depth + 1),
            Kind::Bool => (!self.unusual || self.per_cent(80)).into(),
            Kind::Enum(_) if unusual => self.pick(&[&99, &-1]).to_owned().into(),
            Kind::Enum(kind) => {
                let values: Vec<_> = kind.values().collect();
                let value = &values[self.stream.below(values.len() as u64) as usize];
                value.name().into()
            }
            // The keys that locks and campaigns create.
            Kind::Bytes
                if !unusual && field.name() == "key" && of.package_name().starts_with("v3") =>
            {
                let lease = LEASES[self.stream.below(2) as usize];
                base64(format!("{}/{lease:x}", self.pick(&["lock", "seat"])))
            }
            Kind::Bytes => self.bytes(field.name(), unusual),
            Kind::String => self.text(field.name(), of.name(), unusual).into(),
            _ => self.number(field.name(), of.name(), unusual).into(),
        }
    }

    pub(super) fn ttl(&mut self) -> &'static str {
        if self.waits {
            self.pick(&["1", "2", "3"])
        } else {
            "600"
        }
    }

    pub(super) fn value(&mut self) -> Value {
        self.values += 1;
        base64(format!("v{}", self.values))
    }

    pub(super) fn key(&mut self) -> String {
        let at = if self.on_hot_key || self.per_cent(self.first_share) {
            self.first
        } else {
            self.stream.below(self.keys.len() as u64) as usize
        };
        self.keys[at].clone()
    }

    /// Generates a key range that starts at the sequence's most frequently used key, as `(key, range_end)`.
    pub(super) fn span(&mut self) -> (Value, Value) {
        let end = match self.stream.below(3) {
            0 => Value::Null,
            1 => base64(b"\0"),
            _ => base64(self.keys.get(self.first + 3).map_or("l", String::as_str)),
        };
        (base64(&self.keys[self.first]), end)
    }

    fn bytes(&mut self, name: &str, unusual: bool) -> Value {
        if unusual {
            let long = [b'x'; 2_000];
            return base64(self.pick::<[u8]>(&[b"", b"\0", b"\xff", b"k", &long]));
        }
        // With a small quota, use large values often to fill the database.
        let has_quota = api::flags::Flags::parse(&self.setup.flags).has("quota-backend-bytes");
        let large = if has_quota { 3 } else { 100 };
        match name {
            "value" if self.one_in(large) => base64([b'x'; 100_000]),
            "value" => self.value(),
            "range_end" => match self.stream.below(10) {
                0..4 => base64(b"\0"),
                4..6 => base64(b"l"),
                _ => base64(self.key()),
            },
            "name" => base64(self.pick(&["lock", "seat"])),
            _ => base64(self.key()),
        }
    }

    fn text(&mut self, name: &str, of: &str, unusual: bool) -> String {
        if unusual {
            let long = "x".repeat(2_000);
            return self.pick(&["", " ", "\u{0}", "é", &long]).to_owned();
        }
        match name {
            "name" if of.starts_with("AuthRole") => self.pick(&ROLES).to_owned(),
            "role" => self.pick(&ROLES).to_owned(),
            "name" | "user" => self.pick(&USERS).to_owned(),
            "password" => {
                let user = self.pick(&USERS);
                Credentials::of(user).password().to_owned()
            }
            "peer_urls" => self
                .pick(&[
                    "http://127.0.0.1:$port1",
                    "http://127.0.0.1:$port2",
                    "http://localhost:$port3",
                    TAKEN_URL,
                    "127.0.0.1:$port1",
                    "http://127.0.0.1:$port1/",
                ])
                .to_owned(),
            "version" => self
                .pick(&["3.4.0", "3.5.0", "3.6.0", "3.7.0", "3.6", "3.8.0", "3"])
                .to_owned(),
            _ => String::new(),
        }
    }

    fn number(&mut self, name: &str, of: &str, unusual: bool) -> String {
        if unusual {
            let most = i64::MAX.to_string();
            let numbers = ["0", "-1", "1", &most, "9000000000", "-9223372036854775808"];
            let number = self.pick(&numbers);
            let unsigned = name.ends_with("_id") && name != "watch_id" || is_member(name, of);
            return number
                .trim_start_matches(if unsigned { "-" } else { "" })
                .to_owned();
        }
        if is_member(name, of) {
            return format!("$member{}", self.member());
        }
        match name {
            // Keep alive or revoke only the first lease, so that the others expire.
            "id" if self.waits && ["LeaseKeepAliveRequest", "LeaseRevokeRequest"].contains(&of) => {
                LEASES[0].to_string()
            }
            "id" | "lease" => {
                let at = self.stream.below(LEASES.len() as u64) as usize;
                LEASES[at].to_string()
            }
            "ttl" => self.ttl().to_owned(),
            "limit" | "version" => self.stream.below(4).to_string(),
            "watch_id" => "0".to_owned(),
            "start_revision" if self.one_in(6) => {
                format!("$revision+{}", 2 + self.stream.below(80))
            }
            _ => match self.stream.below(10) {
                0 => "$compacted".to_owned(),
                1 => "$compacted+1".to_owned(),
                2 => "$compacted-1".to_owned(),
                3 | 4 => "$revision".to_owned(),
                5 => "$revision+1".to_owned(),
                _ => format!("$revision-{}", 1 + self.stream.below(10)),
            },
        }
    }
}

fn is_member(name: &str, of: &str) -> bool {
    ["member_id", "target_id"].contains(&name) || name == "id" && of.starts_with("Member")
}

fn is_recursive(field: &FieldDescriptor, message: &MessageDescriptor) -> bool {
    let Kind::Message(inner) = field.kind() else {
        return false;
    };
    inner
        .fields()
        .any(|field| field.kind() == Kind::Message(message.clone()))
}
