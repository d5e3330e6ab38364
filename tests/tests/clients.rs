//! Tests broker features with the official Java clients 4.9.8, 5.3.3 and 5.5.0, running concurrently against one server
//! (DEL-1, DEL-3, DEL-5, ORD-4). Each case is a method in `tests/java/src/cases` and has an entry in `CASES`.

use skylark_tests::{Java, Options, Server, TempDir};

/// The oldest and the newest client. A case that passes with both is assumed to pass with the versions in between.
const BOTH: &[Java] = &[Java::Cases4, Java::CasesLatest];
const ONLY_5: &[Java] = &[Java::Cases5];

/// The name of each Java test case, and the client versions that run it.
const CASES: &[(&str, &[Java])] = &[
    // The slow cases start first.
    ("keepsOrder", BOTH),
    ("sharesWhileMembersComeAndGo", BOTH),
    ("leavesATrace", BOTH),
    ("growsAndShrinks", BOTH),
    ("triesAgain", BOTH),
    ("givesUp", BOTH),
    ("givesUpInOrder", BOTH),
    ("broadcasts", BOTH),
    ("filtersBySql", BOTH),
    ("refusesBadSql", BOTH),
    ("pullsByHand", BOTH),
    ("waitsByLevel", BOTH),
    ("isFound", BOTH),
    ("isRefused", BOTH),
    ("keepsNamespacesApart", BOTH),
    ("followsOrderConfiguration", BOTH),
    ("beatsShortly", ONLY_5),
    ("waitsForATime", ONLY_5),
    ("compressesInThreeWays", ONLY_5),
    ("batchesByItself", ONLY_5),
    ("namesASpaceInHeaders", ONLY_5),
];

/// Short delay levels: level N delays by N seconds.
const SHORT_DELAYS: &[&str] = &["--message-delay-level", "1s 2s 3s 4s"];

#[test]
fn features_work_with_official_java_clients() {
    run_cases(SHORT_DELAYS, CASES, None);
}

#[test]
fn release_tier_features_work_through_a_front_door() {
    let door = skylark_tests::reserve_address("127.0.0.1");
    run_cases(&[SHORT_DELAYS, &["--front-door", &door]].concat(), CASES, Some(&door));
}

/// Quotas apply to the whole server, so this case runs on a separate server.
#[test]
fn java_clients_recognize_quota_errors() {
    let quotas = ["--topic-messages-per-second", "10", "--client-messages-per-second", "10"];
    run_cases(&quotas, &[("isToldToSlowDown", BOTH)], None);
}

fn run_cases(settings: &[&str], cases: &[(&str, &[Java])], door: Option<&str>) {
    let tmp = TempDir::new();
    let mut server = Server::start(&tmp, &Options::default().with(settings));
    let cases_for = |java| cases.iter().filter(|case| case.1.contains(&java)).map(|case| case.0).collect::<Vec<_>>();
    let runs: Vec<_> = [Java::Cases4, Java::Cases5, Java::CasesLatest]
        .into_iter()
        .map(|java| (java, cases_for(java)))
        .filter(|(_, names)| !names.is_empty())
        .map(|(java, names)| {
            let client = java.prepare();
            let prefix = format!("{java:?}");
            for name in &names {
                server.create_topic(&format!("{prefix}-{name}"), 4);
            }
            let arguments = [&[door.unwrap_or(&server.namesrv), &prefix], &names[..]].concat();
            (java, names.len(), client.start_cases(tmp.path(), &arguments))
        })
        .collect();
    let mut failures = Vec::new();
    for (java, count, run) in runs {
        let (succeeded, reports) = run.finish();
        for report in &reports {
            println!("{java:?} {report}");
        }
        let failed = reports.iter().filter(|report| !report["error"].is_null());
        let failed: Vec<_> = failed.map(|report| format!("{java:?} {report}")).collect();
        assert!(
            reports.len() == count && succeeded == failed.is_empty(),
            "{java:?} did not report on every case: {reports:?}"
        );
        failures.extend(failed);
    }
    server.assert_healthy();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(server.stop().success(), "the server did not stop cleanly");
}
