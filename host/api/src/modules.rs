//! `/v1/modules`: deployed types, their upgrades, and dry runs of a deploy.

use granary_schema::description::Rules;

reports! {
    /// `GET /v1/modules/{type}`. The parameters are the lists in the guest's description.
    pub struct ModuleDetails<Methods: Default, Topics> {
        #[serde(flatten)]
        pub module: Module<Methods>,
        pub doc: String,
        pub version: u32,
        pub topics: Topics,
        /// The description's `row`, if it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub row: Option<serde_json::Value>,
        /// The description's `idempotency_window`, if it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub idempotency_window: Option<String>,
        /// Oldest first.
        pub revisions: Vec<Revision>,
    }

    pub struct DryRunReport {
        pub r#type: String,
        pub checked: u64,
        pub complete: bool,
        /// Why some grains were not checked.
        pub skipped: Vec<String>,
        pub failed: u64,
        pub failures: Vec<UpgradeFailure>,
        /// Null if the module's SDK does not report dropped fields.
        pub drops: Option<Vec<DroppedField>>,
        /// What the type's callers would lose.
        pub breaking: Vec<BreakingChange>,
        /// The pending work that would no longer fit.
        pub pending: Vec<PendingWork>,
        /// Why some pending work was not counted.
        pub pending_skipped: Vec<String>,
        /// Set if waiting tasks would keep some of the tried grains on their revision for now.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub held_back: Option<HeldBack>,
        /// The new unique indexes in which tried grains would be duplicates.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub duplicates: Vec<SharedValue>,
        /// The stored properties that are kept although the module's types do not declare them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub unknown_fields: Vec<UnknownField>,
        /// The properties of the row that count as new, because they are computed differently.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub new_properties: Vec<String>,
        /// Those that only the tried grains have shown. Another sample may miss them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub undeclared_properties: Vec<String>,
        /// Those that differ in a tried grain but cannot be made new, as in a rollback.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub changed_properties: Vec<String>,
    }
}

responses! {
    pub struct ModuleList {
        pub modules: Vec<Module>,
    }

    /// A type's current revision.
    pub struct Module<Methods = Vec<MethodSummary>> {
        pub r#type: String,
        pub revision: u32,
        pub blake3: String,
        pub deployed_at_ms: u64,
        pub durability: String,
        pub placement: String,
        #[serde(rename = "edition")]
        pub rules: Rules,
        pub methods: Methods,
        /// Absent after a deploy or a rollback, and null if a host did not respond.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub upgrade: Option<Option<UpgradeCounts>>,
    }

    pub struct MethodSummary {
        pub name: String,
        pub kind: String,
        pub params: Vec<String>,
    }

    pub struct Revision {
        pub revision: u32,
        pub blake3: String,
        pub deployed_at_ms: u64,
        pub current: bool,
        pub follows: Option<u32>,
    }

    pub struct UpgradeCounts {
        pub running: bool,
        pub total: u64,
        pub moved: u64,
        pub failed: u64,
        pub left: u64,
        pub stuck: u64,
        /// Grains that waiting tasks keep on their revision for now.
        pub held_back: u64,
    }

    pub struct UpgradeStatus {
        pub r#type: String,
        pub revision: u32,
        #[serde(flatten)]
        pub counts: UpgradeCounts,
        pub failures: Vec<UpgradeFailure>,
        /// The first grains that are held back.
        pub held: Vec<UpgradeFailure>,
    }

    pub struct SharedValue {
        pub index: String,
        /// Two grains with the same value.
        pub keys: [String; 2],
    }

    pub struct HeldBack {
        pub grains: u64,
        pub example: String,
    }

    /// Why a grain stays on `revision`.
    /// Hosts also send this to each other, so its fields and their order are fixed.
    pub struct UpgradeFailure {
        pub key: String,
        pub revision: u32,
        pub code: String,
        pub reason: String,
    }

    pub struct DroppedField {
        pub field: String,
        pub declared: bool,
        pub grains: u64,
        /// The key of one such grain.
        pub example: String,
    }

    pub struct UnknownField {
        pub field: String,
        pub grains: u64,
        /// The key of one such grain.
        pub example: String,
    }

    pub struct BreakingChange {
        /// The method, topic or setting.
        pub name: String,
        pub detail: String,
        pub allowed: bool,
    }

    /// The messages, schedules and callbacks for one method that would become dead letters.
    /// Hosts also send this to each other, so its fields and their order are fixed.
    pub struct PendingWork {
        pub method: String,
        pub messages: u64,
        pub schedules: u64,
        pub callbacks: u64,
        /// The key of one receiver.
        pub example: String,
    }

    /// What a new grain of a type costs.
    pub struct Footprint {
        pub commit_bytes: u64,
        pub resident_bytes: u64,
        pub parked: bool,
        pub base_bytes: u64,
        pub clears_arguments: bool,
        pub clears_stack: bool,
        /// The error that `activate` has returned. The sizes are then those of a grain without a state.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub activation_error: Option<String>,
    }
}
