//! Every public module and item of the released library crates. If this does not compile, re-export the item under its
//! old path. Never remove a name here.
#![allow(unused_imports, deprecated)]

/// Each module's items are imported in a scope of their own, so that names cannot clash.
macro_rules! still_public {
    ($($($module:ident)::+ { $($item:ident)+ })+) => {
        $(const _: () = { use $($module::)+{$($item),+}; };)+
    };
}

// Since 6a309f8.
still_public! {
    api::codec { Bytes }
    api::errors { ErrorClass RULES RequestKind Rule Stage Verdict classify code is_auth_changed_already
        is_auth_failed is_auth_not_enabled is_auth_old_revision is_compacted is_corrupt is_downgrade_in_progress
        is_final is_future_revision is_invalid_auth_token is_leader_changed is_learner is_learner_not_ready
        is_lease_exists is_lease_not_found is_member_not_found is_member_not_learner is_no_downgrade is_no_leader
        is_no_space is_not_enough_started is_not_leader is_permission_denied is_refused_read is_too_many_requests
        is_unhealthy_cluster is_user_empty rule }
    api::pb { DESCRIPTORS authpb etcdserverpb health mvccpb storagepb v3electionpb v3lockpb }
    api::revisions { Meaning ROWS ResponseKind Row SEEN Seen meaning }
    checker::checks { Guarantee all one }
    checker::history { Access AccountsRequest Asked AuthRequest Bytes Cause ClockPair ClusterRequest Compare
        CompareResult CompareTarget DeleteRequest DeleteResponse ErrorOrigin Event EventKind FaultPhase FaultRecord
        Folder Footer HashKvResponse Header How Invoke KeyValue LogLine MaintenanceRequest Mark Meanwhile Member
        MemberInfo ObservationRecord Outcome Phase ProcessEvent ProcessEventKind Purpose PutRequest PutResponse
        RangeRequest RangeResponse ReadError Reader Record Request Response ResponseHeader Return SCHEMA_MAJOR
        SCHEMA_MINOR Service SortOrder SortTarget StatusResponse Stream StreamRecord TxnOp TxnOpResponse TxnRequest
        TxnResponse WatchDelivery WatchRequest WatchResponse in_either_form is_tar open open_lines plain read_all
        read_text text_of }
    checker::history::words { Detail and answer count ms printable quote range request verb }
    checker::judge { Bug CAUSES Mark Often Options Shown combine fingerprint judge }
    checker::linearizable { Dense ENGINE LeftOut OperationId Options OrderStep Ordered Outcome Rest check report
        verify }
    checker::model { Answer Checkpoint Difference DifferenceKind RangeAnswer Refusal Side Store bounds
        is_serializable }
    checker::run { About Class Oddities Op OperationId Recorded Records Roster Run Watch class_of error_text
        is_last_word }
    checker::transactions { Anomaly Checked CycleKind Dependency ENGINE Figures Model Names Operation Options
        Ordering Outcome Projection SecondOpinion Status Step Transaction check format parse project second_opinion
        }
    checker::verdict { CheckReport Exit FINDINGS_MAX Facts Finding Guarantee Judgement Kind Known Verdict }
    checker::zones { Checked Contradiction Counts CrossCheck ENGINE Figures Kind Operation Outcome Projection Value
        Violation check cross_check project }
    datadir { Compared Database Difference Entry Error Log Member Meta Revision Row Rows Salvaged Writer compare
        is_member salvage }
    failpoints { fnv1a }
    failpoints::decimal { deserialize serialize }
    failpoints::disk { Disk DiskError DiskServer Effect FileLoss Metadata Op Options PowerLoss Rule RuleId Stats
        Survival Unsynced UnsyncedFile probe server_main }
    failpoints::gofail { Action Gofail GofailError Listed Modifier Term TermError Terms Value endpoint }
    failpoints::memory { release }
    failpoints::netns { Home Namespaces NetnsError addresses_of probe }
    failpoints::network { CLIENTS Conversation Effect How Imposed Link LinkStats NetworkError Observer PeerProxies
        Side Slow probe }
    failpoints::network::shapes { between bridge halves minority one_way receivers ring }
    failpoints::ports { PortError PortLease claim lease }
    failpoints::process { ExitStatus Handle Process SignalError SpawnError SpawnSpec Spawner launcher_main }
    failpoints::symbol { Function Layout ResultUse Returns SymbolError Symbols }
    failpoints::trace { Act Arm ArmId Edge Event Point ReleasedBy Returns TraceError Tracer Tracers let_anyone_trace
        probe_code probe_syscalls tracer_main }
    foreign { Error }
    foreign::export { Exported jepsen_edn own_jsonl }
    foreign::generic { CoreOperation Model Operation Options Refused Start StartingAt Survivor Verdict Witness check
        replay }
    foreign::import { Atom EtcdHistory FORM_MAX Format History ImportError MicroOp OF_JEPSEN Objects Origin
        PREFIX_BYTES Transaction TransactionOutcome Transactions Values Workload bare jepsen jepsen_log list_append
        of_jepsen own_jsonl porcupine_kv read_bytes read_from read_path recognise workload }
    foreign::import::compact_jsonl { compact_jsonl }
    foreign::import::edn { Form }
    foreign::import::etcd_report { EtcdHistory Lines is_report read_dir read_operations read_watches }
    foreign::import::judge { Judged MODELS Options judge judge_bare }
    foreign::models { Access CasRegister CasRegisterOp KeyValue KeyValueOp MultiRegister Mutex MutexOp Queue QueueOp
        Register RegisterOp Set SetOp Value VersionedOp VersionedRegister }
    harness { BUILD VERSION }
    harness::admin { ASK_LIMIT Admin }
    harness::capabilities { Capability missing needed }
    harness::cli { main }
    harness::clock { RunClock }
    harness::cluster { Armed Cluster Happening Happenings Life LogTail MemberEnded Options Program Template
        TemplateError Unfit check_faults tracer_killed }
    harness::install { Attempt BASE_URL_VARIABLE Block DEFAULT_BASE_URL InstallError Installable Installed Listing
        Options Resolved Source Store Wanted coverage_tool has_gofail install list parse_version path reached
        releases sha256_of }
    harness::judging { judge judge_and_write judge_in read_plan read_verdict write_report }
    harness::nemesis { Nemesis Tally account }
    harness::progress { Progress }
    harness::recorder { Recorder RecorderGone Writer }
    harness::rpc { Credentials Endpoint Identities Session Tls }
    harness::run { Interrupted RunOptions RunSummary run }
    harness::run_dir { claim create named point summarize write_whole }
    harness::setup { grant set_up }
    harness::sparse { make_sparse }
    harness::subject { EMBEDDED Subject SubjectError resolve unknown_flags }
    harness::traffic { Client ClientEnd Counters Gate Seen Shared Watcher }
    harness::wind_down { LIVENESS_LIMIT ask_auth ask_liveness enter heal read_final_state }
    reports { Bug PAGE_BYTES_MAX Part Proof Report Request Story Text capital checks_text html moment plan_in quoted
        shown_in store_of terminal_text typed verdict_in witness_text wrap }
    reports::browse { Entry Find Going Hunt Search Side going list pair refusal }
    reports::coverage { Coverage Function MAJOR Package Scenario html text }
    reports::inspection { Bug Inspection Key Left Member Since Verdict Wrong }
    reports::suite { Cell Control JUNIT_FILE MAJOR Outcome Run Store Suite html junit text }
    reports::suite::github { annotations summary }
    scenarios { Comparison Error Overrides PROFILES Problem Scenario Subject compose expectation find format library
        profile refuse_step }
    scenarios::bugs { Bug FIRST NEWEST Planting PutBack Range Releases Severity Source add change describe
        expectations find named note of of_release parse plant record }
    scenarios::plan { About Act Action Arm AuthPlan Binding ClientPlan Clients ClusterPlan Cut DiskFault
        DropConnections Edge Event Expectation ExpectedVerdict Network Operation PLAN_MAJOR PLAN_MINOR Place Plan
        Planted PlantedBy PowerLoss Profile RecordPart Returns SEED_SCHEME Shape SlowLink Step StepPhase StoreKind
        StorePin Target TrafficPlan UserPlan WatchOf WatchStart WatcherPlan Weights When about }
    scenarios::stores { Feature Without lacks }
    scenarios::stores::flags { called of_harness }
    scenarios::stream { Stream }
    store { ETCD_VERSION Error run }
    store::auth { Asker AuthInfo AuthStore token_index }
    store::backend { Backend BackendError Batch Bucket Options Pair PreCommit }
    store::bugs { Bug Bugs }
    store::config { ClusterState Config Flags Tls Url takes }
    store::error { Error }
    store::failpoint { FailpointError NAMES StartError clear panic_hook serve set start status }
    store::lease { LeaseStanding Lessor MAX_TTL }
    store::log { Value json line }
    store::mvcc { KvHash Observer Options RangeOptions RangeResult Store WriteTxn }
    store::replication { Answer Applied Committed ConfChange Identity Machine Node Options Peer PeerTls Status ask
        identity }
    store::request { AuthList AuthListOf Authenticate Body Publish Request RequestHeader }
    store::server { Caller Cost Ending Reply Server WrongReply strip_reads }
    store::service { Listeners }
    store::service::auth { AuthService }
    store::service::cluster { ClusterService }
    store::service::health { HealthService }
    store::service::kv { KvService }
    store::service::lease { LeaseService }
    store::service::maintenance { MaintenanceService }
    store::service::watch { Host WatchService }
    store::watch { Closed Delivery Hub STREAM_BUFFER Stream WatchSpec }
}

#[cfg(feature = "models")]
still_public! {
    scenarios::models { Bug Checked Counterexample Protocol Step }
}

// Since 214c2cc5.
still_public! {
    audit { AffectingBug Audit FailOn MemberVersion prove query_members versions_in }
    audit::text { all_bugs first_screen }
    checker { history model }
    checker::judge { machine_problem }
    checker::known { AFTER_MEMBERSHIP_CHANGE DiskSymptom Failure Frequency KnownBug MemberRelease PRECONDITIONS
        Precondition Signature Symptom fingerprint writes_with_rejectable_read }
    checker::run { LeftOut MemberRelease StoreDifferences }
    checker::verdict { Cases Coverage FindingKind }
    client::calls { names }
    client::clock { RunClock }
    client::connect { ConnectOptions Login MemberConnection RESPONSE_TIMEOUT explain within }
    client::recorder { HistoryObserver Recorder RecorderGone Writer }
    client::rpc { Credentials Endpoint Identities Session Tls Until error_outcome password_name_of watch_create
        watch_response }
    client::rpc::recorded { delete log_in put request response txn }
    client::secrets { DependsOnOrder Secrets }
    compare { AcceptedDifferences Options Progress compare }
    datadir { Defect DefectKind Evidence Layout Membership Peer Reference SalvageReport SnapFile SnapshotRecord
        Verification WAL_FILE_BYTES Wal WalEnd WalFile WalWriter salvage_files snap_files wal_files }
    deploy { CLUSTER_WIDE Deployment Descendants Gateway Hook Host LinkFault LinkFaults Reachability Remote
        RunningCluster RunningMember Service Site Text TextError Variables accepts_connections find_program probe }
    dialect { differences normalise }
    doctor { Conformance Request Row Table Target examine }
    failpoints::sockets { RunningProcess connection_owner running_process }
    failpoints::symbol { FunctionChanges References }
    foreign::import { LogLines compression_cut file_compression_cut judge log_lines }
    harm { Baseline ClientFinding ClientReport Evidence HarmKind find search_steps_max }
    harness { admin capabilities clock cluster install judging nemesis progress recorder rpc run run_dir setup sparse
        subject traffic wind_down }
    history { Access AccountsRequest Asked AuthRequest Bytes Cause ClientEvent ClientEventKind ClockPair
        ClusterRequest Compare CompareResult CompareTarget DeleteRequest DeleteResponse ErrorOrigin Event EventKind
        Exhaustion ExitObstacle Expectation FaultPhase FaultRecord Folder Footer Hang HangStage HashKvResponse Header
        HealthProbe How Invoke KeyValue LogLine LogMatches MachineProblem MaintenanceRequest Mark Meanwhile Member
        MemberInfo NoExit ObservationRecord OperationId Outcome OwnRevisions Phase ProcessEvent ProcessEventKind
        Purpose PutRequest PutResponse RangeRequest RangeResponse ReadError Reader Record Request ResourceSample
        Response ResponseHeader Return SCHEMA_MAJOR SCHEMA_MINOR SchedulerSample Service SortOrder SortTarget
        StatusResponse Stream StreamRecord TxnOp TxnOpResponse TxnRequest TxnResponse UnmodelledEffect WatchDelivery
        WatchRequest WatchResponse in_either_form is_default is_tar open open_lines plain read_all read_text text_of
        truncated_at }
    history::words { Detail and answer count ms printable quote range request verb }
    hunter::find { HuntFinding Reproducer ReproductionRate }
    hunter::finds { FindingStore StoredFinding by_cause }
    hunter::progress { FILE Progress }
    hunter::schedule { By Done Hunt HuntOptions PLACES Work }
    hunter::sequence { Fault Line LineAction Sequence Setup }
    hunter::session { HuntRunner PlayResult }
    hunter::shards { ShardRecord problems read_all }
    hunter::transcript { ResponseDifference Transcript Violation generate }
    hunter::worker { Avoided SessionResult runners }
    inspect { Files MemberPath Options describe_wal_entry inspect inspect_files inspect_running inspect_with of_run
        remove_unpacked_files salvage_member salvage_source }
    install { Attempt BASE_URL_VARIABLE Block DEFAULT_BASE_URL FlagSet InstallError Installable Installed Listing
        Options Resolved Source Spelling Store Wanted coverage_tool has_gofail install list output_of parse_version
        path reached release_among releases sha256_of }
    install::failure_cause { UsageText failure_cause }
    install::flag_set { FlagSet Spelling }
    measure { Bucket GROWTH HEALTH_PATHS HTTP_PATHS Latency Measurement Measurements Timeline Tolerance Unit Worse
        describe is_settled is_wait measure names parse_metrics }
    measure::limits { AFTER_FAILURE Bound Limit MemberSelector NOT_A_REGEX NOT_CHECKED Settings are_met_at_rest check
        reason_not_checked }
    model { Answer Checkpoint Difference DifferenceKind RangeAnswer Refusal Side Store bounds describe
        is_serializable }
    reports { NO_EFFECT grouped }
    reports::inspection { Advice AdviceKind AdviceStep Answer Answers Coverage Finding FindingKind InputKind Usage
        UsageRow View bytes }
    reports::suite { MINOR Problem Scope }
    reports::suite::comparison { ChangedFunctions Comparison Coverage Difference DifferenceKind Effect Results Status
        github_annotations github_summary html junit short_name text }
    reports::test_result { CommandEnd JUNIT_FILE MetFault TestOutcome TestRecord TestResult TestRun junit }
    runner { BUILD VERSION }
    runner::campaign { Cell Jobs Outcome PreparedRun create_output_dir median pin_swaps random_seed resolve run
        runtime tidy typed_time }
    runner::campaign::coverage { Tally }
    runner::campaign::exit_code { exit_of }
    runner::campaign::journal { Journal }
    runner::campaign::odds { HitCount Rate SURE }
    runner::campaign::planting { plant }
    runner::campaign::selftest { Selection Test ThresholdStatus Thresholds tests }
    runner::campaign::shard { Shard ShardResult gaps }
    runner::campaign::suite { ProgressDisplay SuiteOptions Work no_scenario_for_bug store }
    runner::campaign::upload { UploadOptions Uploader }
    runner::cluster { Armed Cluster Happening Happenings Life LogTail MemberEnded Options Program ReachProbe Template
        TemplateError Unfit check_faults tracer_killed }
    runner::cluster::launcher { launcher }
    runner::cluster::sparse { make_sparse }
    runner::nemesis { ClientActivity ClientUsage FaultReceipt Nemesis Tally account }
    runner::run { Driven Interrupted RunOptions RunSummary phases put_away record run runtime }
    runner::run::archive { Archive TruncatedArchive }
    runner::run::capabilities { Capability missing needed }
    runner::run::judging { EVIDENCE Evidence TEST_RECORD TEST_SCENARIO judge judge_and_measure judge_and_write
        judge_in judgement read_plan read_test_record read_verdict runs_second_store write_report write_test_record }
    runner::run::judging::expiry { SHORT_TTL depends_on_keys }
    runner::run::measurements { read to_json }
    runner::run::progress { Progress spinner }
    runner::run::run_dir { SUMMARY added_file claim create is_run named point remove_scratch summarize write_whole }
    runner::subject { CLUSTER_WIDE EMBEDDED Subject SubjectError embedded_takes enable_assertions fit_flags resolve
        running_cluster unknown_flags }
    runner::system::console { causes err errln out out_painted outln }
    runner::system::output { Messages Output OutputKind PARTIAL_PREFIX check check_in write }
    runner::system::signals { ended held ignores_hangup install_handlers intercept received }
    runner::system::usage { usage }
    runner::tap { Attachment Tap }
    runner::tap::drive { TestCluster drive }
    runner::workload::admin { ASK_LIMIT Admin }
    runner::workload::sampler { Sampler }
    runner::workload::setup { account grant set_up }
    runner::workload::traffic { Client ClientEnd Counters Gate Seen Shared Watcher }
    runner::workload::wind_down { LIVENESS_LIMIT ask_auth ask_liveness enter heal read_final_state }
    scenarios { Trigger client_scenarios parse_action plan }
    scenarios::bugs { AvoidedRequests built_in_warnings by_design load of_store }
    scenarios::plan { Condition ExpectStep FirstReleases Limit RequestStep Rpc }
    scenarios::stores::file { RemoteMember RemoteTable ServiceTable StoreFile }
    scenarios::stores::flags { is_for_tls name spellings toggle_experimental }
    tester { DEFAULT_SCENARIO JudgedRun TestOptions run_command supervisor_main }
    tester::control { FaultReceipt VARIABLE request_fault }
    tester::envtest { WrappedCommand install_program is_wrapped serve wrap_command }
    testkit { Rng cases is_thorough seeds }
    testkit::builder { Builder Ends Error Unknown compact compacted delete deleted get get_at get_local got grant
        granted header is_compacted is_future kv leased list not_swapped put put_at put_at_prev put_lease put_prev
        revoke revoked swap swapped }
    testkit::cluster { ALL BAD_TOKEN DENIED End MS NO_LEASE Sim Store delete everything get id put put_lease status }
    testkit::cpu_time { CpuTime now }
    testkit::lists { Shape simulate }
    testkit::mutate { Mutation mutate }
    testkit::simulate { Fault History MILLI Op Shape simulate }
    testkit::traffic { Traffic one_stale_read records }
    testkit::wgl { Model Timed is_linearizable }
    testkit::wire { error response }
    triage::bisect { BisectResult Bisection ReleaseRuns Test }
    triage::ledger { Options Summary measure }
    triage::replay { is_sequence read verdict }
    triage::rerun { Rerun is_reproduced reproduce_command run_directory verdict_with_guarantees }
    triage::shrink { shrink }
}
