//! Translates the Compose file and the Kubernetes manifests into containers, as their engines would.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use skylark_tests::TempDir;
use yaml_rust2::{Yaml, YamlLoader};

/// The user and group of the image.
pub const USER_ID: u32 = 10001;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Only the recipes of release 0.2.0 have separate NameServers.
    NameServer,
    /// A broker, which `skylark up` runs together with a NameServer.
    Broker,
    Prometheus,
    Balancer,
}

pub struct Container {
    pub role: Role,
    /// The names that resolve to the container while it runs. Clients use the first.
    pub names: Vec<String>,
    /// The port for clients.
    pub port: u16,
    /// The entry point and its arguments.
    pub command: Vec<String>,
    pub environment: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    /// The probes that must succeed even if the server is not ready.
    pub liveness: Vec<Probe>,
    pub readiness: Probe,
}

pub struct Mount {
    pub source: PathBuf,
    pub target: String,
    pub is_read_only: bool,
}

pub enum Probe {
    /// A command that runs in the container.
    Exec(Vec<String>),
    /// A request to the container's IP address, without certificate verification.
    HttpGet { scheme: String, port: u16, path: String },
}

/// The files for one container engine.
#[derive(Clone, Copy)]
pub struct Recipe {
    /// The engine's name in the manual and the changelog.
    pub engine: &'static str,
    /// Returns the containers of the files in a directory, and creates any missing volumes there.
    pub describe: fn(&TempDir) -> Vec<Container>,
}

pub const COMPOSE: Recipe = Recipe { engine: "Compose", describe: compose };
pub const KUBERNETES: Recipe = Recipe { engine: "Kubernetes", describe: kubernetes };

fn compose(dir: &TempDir) -> Vec<Container> {
    let deploy = dir.join("deploy");
    let file = read_yaml(&deploy.join("compose.yaml")).remove(0);
    let container = |(name, service): (&String, &Value)| {
        let mut command = strings(&service["command"]);
        let role = if text(&service["image"]).starts_with("prom/prometheus:") {
            command.insert(0, "prometheus".into());
            Role::Prometheus
        } else if text(&service["image"]).starts_with("haproxy:") {
            command[0].insert_str(0, "/usr/sbin/");
            Role::Balancer
        } else {
            command.splice(0..0, dockerfile_command("ENTRYPOINT"));
            role_of(&command)
        };
        let files = strings(&service["env_file"]);
        let variables = files.iter().flat_map(|file| read_env(&deploy.join(file)));
        // Unlike kubectl, Compose accepts `export` and quotes.
        let mut environment: BTreeMap<String, String> = variables
            .map(|(name, value)| (name.trim_start_matches("export ").into(), value.trim_matches('\'').into()))
            .collect();
        let variables = service["environment"].as_object().into_iter().flatten();
        environment.extend(variables.map(|(name, value)| (name.clone(), text(value).to_owned())));
        let mounts = strings(&service["volumes"]).into_iter().map(|volume| {
            let parts: Vec<_> = volume.split(':').collect();
            let source = if parts[0].starts_with("./") {
                deploy.join(parts[0])
            } else {
                assert!(file["volumes"].get(parts[0]).is_some(), "{volume} is not declared");
                create_volume(dir, parts[0], USER_ID)
            };
            Mount { source, target: parts[1].into(), is_read_only: parts.get(2) == Some(&"ro") }
        });
        let published =
            service["ports"][0].as_str().and_then(|ports| ports.strip_prefix("127.0.0.1:")?.split(':').next_back());
        assert_eq!(published.is_some(), matches!(role, Role::Balancer | Role::Prometheus), "the ports of {name}");
        let port = published
            .or(environment.get("PORT").map(String::as_str))
            .map_or(10911, |port| port.parse().expect("a port"));
        assert!(service["healthcheck"]["test"].is_null(), "{name} does not use the image's health check");
        Container {
            role,
            names: vec![name.clone()],
            port,
            command,
            environment,
            mounts: mounts.collect(),
            // Compose has no liveness probe. This one only tells the test that the server has started.
            liveness: vec![Probe::HttpGet { scheme: "HTTPS".into(), port, path: "/livez".into() }],
            readiness: Probe::Exec(dockerfile_command("HEALTHCHECK")),
        }
    };
    file["services"].as_object().expect("services").iter().map(container).collect()
}

fn kubernetes(dir: &TempDir) -> Vec<Container> {
    let deploy = dir.join("deploy");
    let kustomization = read_yaml(&deploy.join("kubernetes/kustomization.yaml")).remove(0);
    let files = strings(&kustomization["resources"]);
    let objects: Vec<_> = files.iter().flat_map(|file| read_yaml(&deploy.join("kubernetes").join(file))).collect();
    let mut pods = Vec::new();
    for set in objects.iter().filter(|object| object["kind"] == "StatefulSet") {
        let spec = &set["spec"];
        let is_service =
            |object: &&Value| object["kind"] == "Service" && object["metadata"]["name"] == spec["serviceName"];
        let service = &objects.iter().find(is_service).expect("the StatefulSet's service")["spec"];
        // These fields make a pod's name resolve as soon as it starts, and let it start before the others are ready.
        assert_eq!(service["clusterIP"], "None");
        assert_eq!(service["publishNotReadyAddresses"], true);
        assert_eq!(service["selector"], spec["template"]["metadata"]["labels"]);
        assert_eq!(spec["selector"]["matchLabels"], spec["template"]["metadata"]["labels"]);
        assert_eq!(spec["podManagementPolicy"], "Parallel");
        // Kubernetes before 1.34 ignores minReadySeconds for parallel pods, and by default counts tainted nodes as empty.
        let template = &spec["template"]["spec"];
        assert_eq!(template["containers"][0]["readinessProbe"]["initialDelaySeconds"], 35);
        assert_eq!(template["topologySpreadConstraints"][0]["nodeTaintsPolicy"], "Honor");
        let is_balanced =
            |it: &Value| it["spec"]["type"] == "LoadBalancer" && it["spec"]["selector"] == service["selector"];
        if objects.iter().any(is_balanced) {
            // The grace period covers the hook and a shutdown of 30 s.
            assert_eq!(strings(&template["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]), ["sleep", "30"]);
            assert!(template["terminationGracePeriodSeconds"].as_u64() > Some(60));
        }
        let ordinals = 0..spec["replicas"].as_u64().expect("replicas");
        pods.extend(ordinals.map(|ordinal| pod(dir, set, text(&kustomization["namespace"]), ordinal)));
    }
    pods
}

fn pod(dir: &TempDir, set: &Value, namespace: &str, ordinal: u64) -> Container {
    let name = format!("{}-{ordinal}", text(&set["metadata"]["name"]));
    let spec = &set["spec"]["template"]["spec"];
    let container = &spec["containers"][0];
    for field in ["runAsUser", "runAsGroup", "fsGroup"] {
        assert_eq!(spec["securityContext"][field], USER_ID);
    }
    let sources = items(&container["envFrom"]).map(|source| secret(dir, &source["secretRef"]["name"]));
    let mut environment: BTreeMap<_, _> = sources.flat_map(|file| read_env(&file)).collect();
    for variable in items(&container["env"]) {
        let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str() {
            None => expand(text(&variable["value"]), &environment),
            Some("metadata.name") => name.clone(),
            Some("metadata.namespace") => namespace.to_owned(),
            Some("metadata.labels['apps.kubernetes.io/pod-index']") => ordinal.to_string(),
            Some(other) => panic!("the test does not know the field {other}"),
        };
        environment.insert(text(&variable["name"]).to_owned(), value);
    }
    let mut command = dockerfile_command("ENTRYPOINT");
    command.extend(items(&container["args"]).map(|argument| expand(text(argument), &environment)));
    let mounts = items(&container["volumeMounts"]).map(|mount| {
        let source = if let Some(volume) = items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"]) {
            secret(dir, &volume["secret"]["secretName"])
        } else {
            assert!(
                items(&set["spec"]["volumeClaimTemplates"]).any(|claim| claim["metadata"]["name"] == mount["name"])
            );
            // A new ext4 volume belongs to root and is not empty. `fsGroup` makes it writable.
            let volume = create_volume(dir, &format!("{}-{name}", text(&mount["name"])), 0);
            fs::create_dir_all(volume.join("lost+found")).expect("create lost+found");
            fs::set_permissions(volume.join("lost+found"), Permissions::from_mode(0o700)).expect("set the mode");
            volume
        };
        Mount { source, target: text(&mount["mountPath"]).into(), is_read_only: mount["readOnly"] == true }
    });
    let number = |port: &Value| port["containerPort"].as_u64().expect("a port") as u16;
    let probe = |kind: &str| {
        let get = &container[kind]["httpGet"];
        let port = items(&container["ports"]).find(|port| port["name"] == get["port"]).expect("a named port");
        Probe::HttpGet { scheme: text(&get["scheme"]).into(), port: number(port), path: text(&get["path"]).into() }
    };
    // A pod's DNS search path completes the first name to the second.
    let host = format!("{name}.{}.{namespace}.svc", text(&set["spec"]["serviceName"]));
    Container {
        role: role_of(&command),
        names: vec![host.clone(), format!("{host}.cluster.local")],
        port: number(&container["ports"][0]),
        command,
        environment,
        mounts: mounts.collect(),
        liveness: vec![probe("startupProbe"), probe("livenessProbe")],
        readiness: probe("readinessProbe"),
    }
}

/// Returns the path at which [`super::steps`] has stored a Secret.
fn secret(dir: &TempDir, name: &Value) -> PathBuf {
    let path = dir.join(&format!("secret-{}", text(name)));
    assert!(path.exists(), "the manual does not create the Secret {name}");
    path
}

/// Replaces each `$(NAME)` with the value of a variable that is already defined.
fn expand(template: &str, environment: &BTreeMap<String, String>) -> String {
    let expanded =
        environment.iter().fold(template.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value));
    assert!(!expanded.contains("$("), "{template} refers to an undefined variable");
    expanded
}

fn role_of(command: &[String]) -> Role {
    if command[1] == "namesrv" { Role::NameServer } else { Role::Broker }
}

/// Creates a volume, unless it exists.
fn create_volume(dir: &TempDir, name: &str, owner: u32) -> PathBuf {
    let path = dir.join(&format!("volume-{name}"));
    if path.exists() {
        return path;
    }
    fs::create_dir(&path).unwrap_or_else(|error| panic!("cannot create the volume {name}: {error}"));
    chown(&path, Some(owner), Some(USER_ID)).expect("change the volume's owner");
    fs::set_permissions(&path, Permissions::from_mode(0o2775)).expect("set the mode");
    path
}

/// Returns the command in the Dockerfile's last line with the given instruction.
fn dockerfile_command(instruction: &str) -> Vec<String> {
    let dockerfile = read(&repository().join("Dockerfile"));
    let line = dockerfile.lines().rfind(|line| line.starts_with(instruction)).expect(instruction);
    serde_json::from_str(&line[line.find('[').expect("the exec form")..]).expect("a JSON array")
}

pub fn repository() -> PathBuf {
    fs::canonicalize("..").expect("the tests run in their package directory")
}

pub fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn read_env(path: &Path) -> Vec<(String, String)> {
    let pair = |line: &str| line.split_once('=').map(|(name, value)| (name.into(), value.into())).expect("NAME=VALUE");
    read(path).lines().map(pair).collect()
}

/// Returns the documents in a YAML file.
pub fn read_yaml(path: &Path) -> Vec<Value> {
    let documents = YamlLoader::load_from_str(&read(path));
    documents.unwrap_or_else(|error| panic!("{}: {error}", path.display())).iter().map(to_json).collect()
}

fn to_json(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::String(text) | Yaml::Real(text) => text.as_str().into(),
        Yaml::Integer(number) => (*number).into(),
        Yaml::Boolean(value) => (*value).into(),
        Yaml::Array(items) => items.iter().map(to_json).collect(),
        Yaml::Hash(entries) => {
            let entry = |(key, value): (&Yaml, &Yaml)| (key.as_str().expect("a string key").to_owned(), to_json(value));
            let mut own: Map<_, _> = entries.iter().map(entry).collect();
            let Some(Value::Object(mut merged)) = own.remove("<<") else { return own.into() };
            merged.extend(own);
            merged.into()
        }
        _ => Value::Null,
    }
}

/// Returns the items of an optional array.
pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn strings(value: &Value) -> Vec<String> {
    items(value).map(|item| text(item).to_owned()).collect()
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}
