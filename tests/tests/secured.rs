//! Three hosts with the files of `skylark config init`, and the tests of their passwords and certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, Issuer, KeyPair};
use skylark_tests::{Server, TempDir, binary, reserve_port, wait_for};

use crate::cli_status::Outcome;

const TIMEOUT: Duration = Duration::from_mins(1);
const IPS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
const SETTINGS: &str = "mq/server/broker.conf";

/// The hosts are numbered from 1.
pub struct Secured {
    pub dir: TempDir,
    pub raft_port: u16,
    namesrv_port: u16,
    grpc_port: u16,
}

impl Secured {
    /// Runs `config init` with `program`, and adds free ports to its settings.
    pub fn init(program: &Path) -> Self {
        let dir = TempDir::new();
        let [namesrv_port, broker_port, raft_port, grpc_port] = [(); 4].map(|()| reserve_port(&IPS));
        let peers = IPS.map(|ip| format!("{ip}:{namesrv_port}")).join(",");
        let init = Command::new(program).args(["config", "init", "--peers", &peers]).arg(dir.join("mq")).output();
        assert_eq!(Outcome::from(init.expect("run skylark")).code, 0);
        let cluster = Self { dir, raft_port, namesrv_port, grpc_port };
        let settings = format!("{}listenPort={broker_port}\nhaListenPort={raft_port}\n", cluster.read(SETTINGS));
        fs::write(cluster.dir.join(SETTINGS), settings).expect("write the settings");
        cluster
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name)).expect("read the file")
    }

    /// Returns a member of a JSON value in the settings.
    pub fn setting(&self, member: &str) -> String {
        let settings = self.read(SETTINGS);
        let (_, rest) = settings.split_once(&format!("\"{member}\":\"")).expect("the member");
        rest.split('"').next().expect("a value").into()
    }

    pub fn namesrv(&self, host: u8) -> String {
        format!("127.0.0.{host}:{}", self.namesrv_port)
    }

    pub fn store(&self, host: u8) -> PathBuf {
        self.dir.join(&format!("store{host}"))
    }

    pub fn up(&self, program: &Path, host: u8) -> Command {
        let mut command = Command::new(program);
        command.args(["up", "--json", "--advertise", &format!("127.0.0.{host}")]);
        command.args(["--grpc-port", &self.grpc_port.to_string(), "--config"]).arg(self.dir.join(SETTINGS));
        command.arg("--dir").arg(self.store(host)).env("SKYLARK_LOG", "info");
        command
    }

    /// Starts all hosts, and waits until the cluster is healthy.
    pub fn start(&self, program: &Path) -> Vec<Server> {
        let servers = std::thread::scope(|scope| {
            let threads =
                [1, 2, 3].map(|host| scope.spawn(move || Server::run(&self.dir, &mut self.up(program, host))));
            threads.map(|thread| thread.join().expect("the host starts"))
        });
        self.wait_until_healthy();
        servers.into()
    }

    pub fn wait_until_healthy(&self) {
        wait_for("a healthy group of three", TIMEOUT, || {
            let status = Some(self.try_run("status --json")).filter(|outcome| outcome.code == 0)?.json();
            let has_notes = status["notes"].as_array().is_some_and(|notes| !notes.is_empty());
            (status["raftGroups"][0]["members"].as_array()?.len() == 3 && !has_notes).then_some(())
        });
    }

    /// Runs a command with the variables of admin.env.
    pub fn try_run(&self, line: &str) -> Outcome {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#". mq/admin.env && exec "$0" {line}"#)]).arg(binary());
        shell.current_dir(self.dir.path()).output().expect("run the shell").into()
    }

    #[track_caller]
    pub fn run(&self, line: &str) -> Outcome {
        let outcome = self.try_run(line);
        assert_eq!(outcome.code, 0, "{line}: {outcome:?}");
        outcome
    }

    /// Replaces the servers' certificate with one from the same CA.
    fn issue(&self, names: &[&str], days: u32) {
        let key = |name: &str| KeyPair::from_pem(&self.read(name)).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&self.read("mq/ca.pem"), key("mq/ca.key")).expect("the CA");
        let mut params =
            CertificateParams::new(names.iter().map(|&name| name.into()).collect::<Vec<_>>()).expect("names");
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the time");
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + Duration::from_hours(24) * days;
        let certificate = params.signed_by(&key("mq/server/server.key"), &issuer).expect("a certificate");
        fs::write(self.dir.join("new.pem"), certificate.pem()).expect("write the certificate");
        fs::rename(self.dir.join("new.pem"), self.dir.join("mq/server/server.pem")).expect("replace the certificate");
    }

    /// Waits until `status` exits with `code`, and reports an expiry of that many servers.
    fn wait_for_expiries(&self, code: i32, count: usize) {
        wait_for("the expiries", TIMEOUT, || {
            let status = self.try_run("status --json");
            (status.code == code && status.stdout.matches("certificate-expiring").count() == count).then_some(())
        });
    }
}

#[test]
fn certificate_renews_without_a_restart() {
    let cluster = Secured::init(&binary());
    let servers = cluster.start(&binary());
    let kept = ["mq/ca.pem", "mq/ca.key", "mq/admin.env", "mq/server/server.key", SETTINGS];
    let before = kept.map(|name| cluster.read(name));
    let names = [&IPS[..], &["mq.example"]].concat();

    cluster.issue(&names, 20);
    cluster.wait_for_expiries(0, 3);
    cluster.issue(&names, 5);
    cluster.wait_for_expiries(3, 3);
    let renewed = cluster.run("config renew mq").stdout;
    assert!(names.iter().all(|name| renewed.contains(name)), "{renewed}");
    cluster.wait_for_expiries(0, 0);
    assert_eq!(kept.map(|name| cluster.read(name)), before);

    cluster.issue(&IPS[..2], 100);
    wait_for("the refusal", TIMEOUT, || {
        servers[2].stderr().contains("does not cover this server's address 127.0.0.3").then_some(())
    });
    cluster.run(&format!("produce orders apple --namesrv {}", cluster.namesrv(3)));
    cluster.wait_until_healthy();
}

#[test]
fn renewal_keeps_the_ca_and_the_names_that_openssl_wrote() {
    let dir = TempDir::new();
    // The container recipes of release 0.2.0 created their certificates in this way.
    let script = r#"create() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "$@"; }
        mkdir -p secrets/server && cd secrets &&
        create -days 3650 -subj '/CN=Skylark CA' -keyout ca.key -out ca.pem &&
        create -days 825 -subj /CN=skylark -keyout server/server.key -out server/server.pem -CA ca.pem -CAkey ca.key \
            -addext basicConstraints=critical,CA:FALSE -addext 'subjectAltName=DNS:*.broker.shop.svc,DNS:mq.example.org' &&
        cp ca.pem server && cd .. && cp -r secrets old && "$0" config renew secrets &&
        openssl verify -CAfile old/ca.pem -verify_hostname mq.example.org secrets/server/server.pem >&2; diff -rq old secrets"#;
    let output = Command::new("sh").args(["-c", script]).arg(binary()).current_dir(dir.path()).output();
    let Outcome { stdout, stderr, .. } = output.expect("run the shell").into();
    assert!(stderr.contains("server.pem: OK"), "{stdout}{stderr}");
    let changed: Vec<_> = stdout.lines().filter(|line| line.ends_with(" differ")).collect();
    assert_eq!(changed, ["Files old/server/server.pem and secrets/server/server.pem differ"]);
}

#[test]
fn emptied_host_never_accepts_a_replaced_password() {
    let cluster = Secured::init(&binary());
    let mut servers = cluster.start(&binary());
    let initial = cluster.setting("password");
    cluster.run("user update admin --password replaced-secret");
    fs::write(cluster.dir.join("mq/admin.env"), cluster.read("mq/admin.env").replace(&initial, "replaced-secret"))
        .expect("write the variables");
    cluster.wait_until_healthy();
    assert!(servers.remove(2).stop().success());
    fs::remove_dir_all(cluster.store(3)).expect("empty the store");

    let third = Server::run(&cluster.dir, &mut cluster.up(&binary(), 3));
    let accepts = |address: &str, password: &str| {
        let line = format!("admin getUser -u admin -b {address} --secret-key {password}");
        cluster.try_run(&line).code == 0
    };
    for address in [&third.broker, &third.namesrv] {
        wait_for("the users", TIMEOUT, || {
            assert!(!accepts(address, &initial), "{address}");
            accepts(address, "replaced-secret").then_some(())
        });
    }
}

#[test]
fn restored_server_never_accepts_a_replaced_password() {
    let dir = TempDir::new();
    let settings =
        "authenticationEnabled=true\ninitAuthenticationUser={\"username\":\"admin\",\"password\":\"initial\"}\n";
    fs::write(dir.join("broker.conf"), settings).expect("write the settings");
    let skylark = |line: &str| {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(dir.path());
        command
    };
    let run = |line: &str| Outcome::from(skylark(line).output().expect("run skylark"));
    let up = |store: &str| {
        skylark(&format!("up --json -c broker.conf --namesrv 127.0.0.1:0 --broker 127.0.0.1:0 --dir {store}"))
    };
    let run_as = |server: &Server, password: &str, line: &str| {
        run(&format!("{line} --namesrv {} --access-key admin --secret-key {password}", server.namesrv)).code
    };
    let server = Server::run(&dir, &mut up("store"));
    assert_eq!(run_as(&server, "initial", "produce orders apple"), 0);
    assert_eq!(run_as(&server, "initial", "user update admin --password replaced"), 0);
    assert!(server.stop().success());
    assert_eq!(run("store export --dir store backup.skylark").code, 0);
    assert!(run("store import --dir restored backup.skylark").stderr.contains("the archive has no users"));

    let [refusal] = crate::peers::refusals([&mut up("restored")]);
    assert!(refusal.contains("copy config/users.json"), "{refusal}");
    fs::copy(dir.join("store/config/users.json"), dir.join("restored/config/users.json")).expect("copy the users");
    let server = Server::run(&dir, &mut up("restored"));
    assert_eq!(["initial", "replaced"].map(|password| run_as(&server, password, "topic describe orders")), [1, 0]);
}
