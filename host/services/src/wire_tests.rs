//! The services' RPCs against their golden files.

use granary_api::modules::{PendingWork, UpgradeFailure};
use granary_api::queries::QueryFailure;
use granary_base::clock::Clock;
use granary_base::threads::Background;
use granary_cluster::{Router, Rpc, Topic, decode, encode};
use granary_core::api::Code;
use granary_core::id::HostId;
use granary_protocol::balance::Resource;
use granary_protocol::query::plan::Way;
use granary_runtime::calls::GetReplicaHealth;
use granary_runtime::restart::restarter;
use granary_wire_schema::{WireSchema, rpcs};

use crate::backup::tapes;
use crate::{Services, balance, clocks, cluster, deploy, inspect, query, restart, rows, scheduler, tickets, upgrade};

/// Checks a topic's RPCs against their golden file, and that none that the services serve is left out.
async fn check(topic: Topic, golden: &str, schema: fn() -> WireSchema) {
    let (calls, _) = granary_runtime::testing::in_memory(Clock::start()).await;
    let services = Services::new(
        calls,
        None,
        (restarter().0, false),
        (None, None),
        Background::start().unwrap(),
    );
    let mut router = Router::default();
    services.register(&mut router);
    assert_eq!(
        schema().request_tags(),
        router.tags(topic),
        "list every RPC of {topic:?}"
    );
    schema().check_rpcs(golden);
}

#[tokio::test]
async fn golden_the_service_rpcs_have_their_recorded_formats() {
    let schema = || {
        let enums = query::with_enums(WireSchema::default())
            .with::<Way>()
            .with::<std::net::SocketAddr>()
            .with::<granary_protocol::stall::Cause>()
            .with::<granary_protocol::stall::Condition>()
            .with::<granary_protocol::rows::page::Reason>()
            .with::<granary_protocol::rows::check::CheckUpdate>()
            .with::<granary_protocol::rows::record::Content>()
            .with::<upgrade::Wish>()
            .with::<Resource>()
            .with::<scheduler::Waiting>()
            .with::<inspect::WorkOrder>();
        let schema = rpcs!(
            enums,
            balance::ListMigrations,
            balance::MigrateGrain,
            balance::OfferGrains,
            balance::ReserveRoom,
            balance::TakeGrain,
            clocks::GetClock,
            cluster::EvictHosts,
            cluster::GetHttpAddresses,
            cluster::GetSecretKeyId,
            cluster::ReportHealth,
            cluster::ReportStall,
            deploy::CountMisfits,
            deploy::FindPins,
            GetReplicaHealth,
            inspect::ActivityFilter,
            inspect::GetDigest,
            inspect::GetLastTurns,
            inspect::GetLogs,
            inspect::GetState,
            inspect::GetStatus,
            inspect::ListKeys,
            query::ListHeads,
            query::ReadPlanned,
            restart::GetBinaryStatus,
            restart::Restart,
            rows::AwaitChange,
            rows::CountRows,
            rows::ListChanges,
            rows::ReadRecords,
            rows::ScanIndex,
            rows::UpdateCheck,
            rows::DrainRows,
            scheduler::ListBacklogs,
            scheduler::ListDeadLetterGrains,
            tickets::RedeemTicket,
            upgrade::GetUpgrades,
            upgrade::TryRollback,
            upgrade::TryShare,
        );
        // The redirect and the refusal.
        schema.response::<HostId>(3).response::<(Code, String)>(18)
    };
    check(Topic::Services, "views", schema).await;
}

#[test]
fn the_api_structs_in_responses_leave_out_no_field() {
    // A schema is traced by deserializing, and so would not show a `skip_serializing_if`.
    let bytes = encode(&(
        QueryFailure::default(),
        UpgradeFailure::default(),
        PendingWork::default(),
    ));
    assert!(decode::<(QueryFailure, UpgradeFailure, PendingWork)>(&bytes).is_some());
}

#[tokio::test]
async fn golden_the_tape_rpcs_have_their_recorded_formats() {
    let schema = || {
        let schema = rpcs!(
            WireSchema::default(),
            tapes::CloseTape,
            tapes::FreezeTape,
            tapes::GetArchiveStatus,
            tapes::ListStoredKeys,
            tapes::OpenTape,
            tapes::ReadTape,
            tapes::ReleaseTape,
            tapes::Restate,
        );
        // The refusal.
        schema.response::<String>(8)
    };
    check(Topic::Tapes, "tapes", schema).await;
}
