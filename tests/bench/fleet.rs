//! Measures what the reports of 1,000 edges cost a center. Each simulated edge is a connection that sends a bridge's
//! reports at a bridge's intervals, and copies no messages.

use std::time::{Duration, Instant};

use skylark_core::wire::body::bridge::{BridgeState, BridgeStatus, BridgedTopic};
use skylark_core::wire::body::edge::{EdgeList, EdgeReport};
use skylark_core::wire::codes::request::{LIST_EDGES, REPORT_EDGE, UNREGISTER_CLIENT};
use skylark_tests::{Connection, Options, metrics};

use crate::load::{cpu_seconds, raise_file_limit};
use crate::table::{Contender, Figures, contender};
use crate::{Args, start};

const EDGES: u32 = 1_000;

pub(crate) fn contenders(args: &Args) -> Vec<Contender<'_>> {
    let duration = Duration::from_secs_f64((10.0 * args.seconds).min(90.0));
    vec![
        contender("1,000 idle edges", move || measure(false, duration)),
        contender("1,000 edges that are behind", move || measure(true, duration)),
    ]
}

fn measure(is_behind: bool, duration: Duration) -> Figures {
    raise_file_limit();
    let (_dir, center) = start(&Options::default());
    let memory_mib = || center.memory("RssAnon") as f64 / f64::from(1 << 20);
    let mut figures = vec![("MiB without edges".into(), memory_mib())];
    let mut edges: Vec<_> = (0..EDGES).map(|number| (center.connect(), report(number, is_behind))).collect();
    for (conn, report) in &mut edges {
        call(conn, REPORT_EDGE, report);
    }
    let spacing = Duration::from_secs(if is_behind { 5 } else { 48 }) / EDGES;
    let started = Instant::now();
    let cpu_before = cpu_seconds(center.pid());
    for turn in (0..u32::MAX).take_while(|turn| spacing * *turn < duration) {
        std::thread::sleep((spacing * turn).saturating_sub(started.elapsed()));
        let (conn, report) = &mut edges[(turn % EDGES) as usize];
        if is_behind {
            call(conn, REPORT_EDGE, report);
        } else {
            conn.call_ok(UNREGISTER_CLIENT, &[("clientID", "k")]);
        }
    }
    let cpu_share = (cpu_seconds(center.pid()) - cpu_before) / started.elapsed().as_secs_f64();
    figures.extend([("MiB with edges".into(), memory_mib()), ("CPU, ms per second".into(), 1000.0 * cpu_share)]);

    let started = Instant::now();
    let list = call(&mut center.connect(), LIST_EDGES, &[]);
    figures.push(("list, ms".into(), started.elapsed().as_secs_f64() * 1000.0));
    let started = Instant::now();
    metrics(&center.broker);
    figures.push(("scrape, ms".into(), started.elapsed().as_secs_f64() * 1000.0));
    let listed = EdgeList::decode(&list).expect("a list of edges").edges;
    assert_eq!(listed.iter().filter(|edge| edge.health.is_connected()).count(), edges.len());
    figures
}

fn report(number: u32, is_behind: bool) -> Vec<u8> {
    let topics = ["orders", "readings", "prices", "commands"].map(|topic| BridgedTopic {
        source: topic.into(),
        destination: topic.into(),
        state: if is_behind { BridgeState::Copying } else { BridgeState::Synced },
        lag: Some(is_behind.into()),
        age_ms: is_behind.then_some(600_000),
        ..BridgedTopic::default()
    });
    EdgeReport::new(BridgeStatus { name: format!("shop-{number}"), remote: String::new(), topics: topics.into() })
        .encode()
}

fn call(conn: &mut Connection, code: i32, body: &[u8]) -> Vec<u8> {
    let response = conn.call(code, &[], body).expect("a response");
    assert_eq!(response.code, 0, "{}", response.remark);
    response.body
}
