//! Runs nginx as a gRPC proxy, which opens a connection to the broker for each running call.

use std::net::TcpStream;
use std::process::{Child, Command};

use skylark_tests::{TempDir, reserve_address, wait_for, write_certificates};

use super::driver::TIMEOUT;

pub(super) struct Nginx {
    pub(super) address: String,
    pub(super) tls_address: String,
    process: Child,
    _dir: TempDir,
}

impl Nginx {
    pub(super) fn start(broker: &str, upstream_options: &str) -> Self {
        let dir = TempDir::new();
        let [address, tls_address] = ["127.0.0.1"; 2].map(reserve_address);
        write_certificates(&dir, vec!["127.0.0.1".into()]);
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|it| format!("{it}_temp_path {it};"));
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; error_log error.log; events {{ worker_connections 4096; }}
            http {{
                access_log off; client_max_body_size 0; {}
                upstream broker {{ server {broker}; {upstream_options} }}
                server {{
                    listen {address} http2; listen {tls_address} ssl http2;
                    ssl_certificate server.pem; ssl_certificate_key server.key;
                    location / {{ grpc_pass grpc://broker; }}
                }}
            }}",
            temp_paths.concat()
        );
        std::fs::write(dir.path().join("nginx.conf"), config).expect("write the configuration");
        let process = Command::new("nginx").args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path()).spawn();
        let nginx = Self { address, tls_address, process: process.expect("start nginx"), _dir: dir };
        wait_for("nginx", TIMEOUT, || TcpStream::connect(&nginx.address).ok());
        nginx
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
