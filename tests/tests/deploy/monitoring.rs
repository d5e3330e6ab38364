//! Checks the dashboard and the alert rules in `deploy/monitoring` with Prometheus.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use skylark_tests::{TempDir, binary, skip};

use super::cluster::{curl, poll};
use super::manifests::{items, read, read_yaml, repository, text};

#[test]
fn every_alert_rule_passes_its_unit_test() {
    if !is_prometheus_installed() {
        return;
    }
    let output = Command::new("promtool").args(["test", "rules"]).arg(path("alerts.test.yml")).output();
    let output = output.expect("run promtool");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    let file = read_yaml(&path("alerts.test.yml")).remove(0);
    let cases: Vec<_> = items(&file["tests"]).flat_map(|test| items(&test["alert_rule_test"])).collect();
    for (name, _) in alerts() {
        let outcomes = cases.iter().filter(|case| case["alertname"] == name.as_str());
        let fires: BTreeSet<_> = outcomes.map(|case| items(&case["exp_alerts"]).count() > 0).collect();
        assert_eq!(fires.len(), 2, "{name} needs a test in which it fires and one in which it does not");
        assert!(
            read(&repository().join("docs/reference/metrics.md")).contains(&format!("`{name}`")),
            "{name} is undocumented"
        );
    }
}

#[test]
fn prometheus_accepts_the_file_of_config_init() {
    if !is_prometheus_installed() {
        return;
    }
    let dir = TempDir::new();
    let mut init = Command::new(binary());
    init.args(["config", "init", "--peers", "a,10.0.0.2,[fd00::3]"]).arg(dir.join("mq"));
    assert!(init.output().expect("run skylark").status.success());
    let file = dir.join("mq/prometheus.yml");
    let output = Command::new("promtool").args(["check", "config"]).arg(&file).output().expect("run promtool");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    let config = read_yaml(&file).remove(0);
    let targets: Vec<_> = items(&config["scrape_configs"][0]["static_configs"][0]["targets"]).map(text).collect();
    assert_eq!(targets, ["10.0.0.2:10911", "[fd00::3]:10911", "a:10911"]);
}

/// Returns whether Prometheus is installed. If it is not, the caller must return, because the test is skipped.
pub fn is_prometheus_installed() -> bool {
    let is_installed = std::path::Path::new("/usr/bin/prometheus").exists();
    if !is_installed {
        skip("Prometheus is not installed; run `apt-get install prometheus`");
    }
    is_installed
}

/// The `HOST:PORT` of a running Prometheus.
pub struct Prometheus(pub String);

impl Prometheus {
    /// Waits until every dashboard query, and every series selector in the alert rules, returns a number. Calls
    /// `add_traffic` before each attempt.
    pub fn wait_for_all_queries(&self, mut add_traffic: impl FnMut()) {
        let dashboard: Value = serde_json::from_str(&read(&path("dashboard.json"))).expect("a JSON dashboard");
        let panels = items(&dashboard["panels"]).filter(|panel| panel["type"] != "row");
        let mut queries = BTreeSet::new();
        for panel in panels {
            assert!(items(&panel["targets"]).count() > 0, "{} has no query", panel["title"]);
            queries.extend(items(&panel["targets"]).map(|target| text(&target["expr"]).to_owned()));
        }
        for variable in items(&dashboard["templating"]["list"]).filter(|variable| variable["type"] == "query") {
            let arguments =
                text(&variable["query"]).strip_prefix("label_values(").and_then(|rest| rest.strip_suffix(')'));
            let (series, label) = arguments.and_then(|text| text.rsplit_once(", ")).expect("a label_values query");
            queries.insert(format!("{series} and {{{label}=~\".+\"}}"));
        }
        for (name, expression) in alerts() {
            let selectors = selectors(&expression);
            assert!(!selectors.is_empty(), "{name} selects no series");
            // The deployment has no bridge, no old backlog and no retired broker.
            let is_absent = |name: &str| {
                ["skylark_bridge_", "skylark_edge_", "skylark_backlog_", "skylark_retired"]
                    .iter()
                    .any(|it| name.starts_with(it))
            };
            queries.extend(selectors.into_iter().filter(|selector| !is_absent(selector)));
        }
        assert!(queries.len() > 30, "{queries:?}");
        for query in queries {
            let query = query.replace("$cluster", "DefaultCluster").replace("$broker", "broker-a");
            let query = query.replace("$__rate_interval", "1m");
            poll(&format!("data for {query}"), || {
                add_traffic();
                self.has_data(&query).then_some(())
            });
        }
    }

    pub fn assert_alerts_are_loaded(&self) {
        let groups = &self.get("rules", "type=alert").expect("list the rules")["groups"];
        let loaded: Vec<_> = items(groups).flat_map(|group| items(&group["rules"])).collect();
        assert_eq!(loaded.len(), alerts().len());
        assert!(loaded.iter().all(|rule| rule["health"] != "err"), "{loaded:?}");
    }

    /// Returns whether an alert's expression is true now, regardless of its `for` clause.
    pub fn is_condition_met(&self, alert: &str) -> bool {
        self.has_data(&alerts().into_iter().find(|(name, _)| name == alert).expect("a known alert").1)
    }

    fn has_data(&self, query: &str) -> bool {
        let data = self.get("query", &format!("query={query}")).unwrap_or_default();
        items(&data["result"]).any(|series| text(&series["value"][1]).parse().is_ok_and(f64::is_finite))
    }

    fn get(&self, endpoint: &str, parameter: &str) -> Option<Value> {
        let body = curl(&["--get", "--data-urlencode", parameter, &format!("http://{}/api/v1/{endpoint}", self.0)])?;
        Some(serde_json::from_str::<Value>(&body).expect("a JSON response")["data"].take())
    }
}

/// Returns the name and the expression of each alert.
fn alerts() -> Vec<(String, String)> {
    let file = read_yaml(&path("alerts.yml")).remove(0);
    let rules = items(&file["groups"]).flat_map(|group| items(&group["rules"]));
    rules.map(|rule| (text(&rule["alert"]).to_owned(), text(&rule["expr"]).to_owned())).collect()
}

/// Returns each metric name in `expression`, with its label matchers.
fn selectors(expression: &str) -> Vec<String> {
    let starts =
        ["up{", "skylark_", "rocketmq_", "process_"].iter().flat_map(|prefix| expression.match_indices(prefix));
    let selector = |rest: &str| {
        let name = rest.find(|c: char| !c.is_ascii_lowercase() && c != '_').unwrap_or(rest.len());
        let end = if rest[name..].starts_with('{') { rest.find('}').expect("a closing brace") + 1 } else { name };
        rest[..end].to_owned()
    };
    starts.map(|(at, _)| selector(&expression[at..])).collect()
}

fn path(name: &str) -> PathBuf {
    repository().join("deploy/monitoring").join(name)
}
