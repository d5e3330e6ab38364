//! Checks that the steps draw every command that changes something.

const STEPS: &str = concat!(
    include_str!("steps/mod.rs"),
    include_str!("steps/brokers.rs"),
    include_str!("steps/routine.rs"),
    include_str!("steps/settings.rs")
);
/// Another test checks that this page matches the binary.
const REFERENCE: &str = include_str!("../../../docs/reference/cli.md");

/// The commands that no step names, separated by commas, with the reason. A trailing `*` matches any text.
const NOT_DRAWN: [(&str, &str); 10] = [
    (
        "changes no server",
        "status,peers can-stop,query,where,token,completions,config init,config renew,config check,config describe,config show*,edge *,catalog show,store verify,dlq list,dlq export,\
         topic list,topic describe,topic stats,topic lite,group list,group describe,user list,user describe,\
         admin get*,admin list*,admin query*,admin topic*,admin broker*,admin consumer*,admin producer*,\
         admin clusterList,admin haStatus,admin departedBrokers,admin statsAll,admin cleanExpiredCQ,admin cleanUnusedTopic",
    ),
    ("starts servers, which the test does with `namesrv` and `broker`", "up,namesrv,broker,cluster,gateway"),
    ("needs hosts that run `up --peers`; see production.test.mjs", "peers replace"),
    ("runs when `status` prints it as a remedy", "catalog unify,admin addWritePerm"),
    ("needs a second cluster; see bridge.rs and cli_migrate.rs", "bridge,migrate"),
    ("only sends messages, as the clients do", "bench,admin sendMessage"),
    ("affects tokens, which the clients do not use; see tokens/", "user disconnect"),
    (
        "affects lite groups or server-side assignment, which the clients do not use",
        "admin triggerLiteDispatch,admin setConsumeMode",
    ),
    (
        "changes only the running NameServers, and promises nothing across a fault",
        "admin updateNamesrvConfig,admin updateKvConfig,admin deleteKvConfig",
    ),
    ("commits offsets as a consumer does", "admin cloneGroupOffset"),
];

#[test]
fn every_command_is_drawn_or_has_a_reason() {
    let headings: Vec<_> = REFERENCE.lines().filter_map(|line| Some(line.split_once("## skylark ")?.1)).collect();
    let is_leaf = |name: &&&str| !headings.iter().any(|other| other.starts_with(&format!("{name} ")));
    let matches =
        |pattern: &str, name: &str| pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start));
    let patterns = || NOT_DRAWN.iter().flat_map(|(_, list)| list.split(','));
    for name in headings.iter().filter(is_leaf) {
        let is_covered = STEPS.contains(&format!("\"{name} ")) || patterns().any(|pattern| matches(pattern, name));
        assert!(is_covered, "no step draws `skylark {name}`; add one, or list the command with a reason");
    }
    for pattern in patterns() {
        assert!(headings.iter().any(|name| matches(pattern, name)), "`skylark {pattern}` does not exist");
    }
}
