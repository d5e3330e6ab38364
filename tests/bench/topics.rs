//! A Skylark broker with several topics of one queue, or a NATS server with one stream for each topic.

use std::path::PathBuf;

use serde_json::json;
use skylark_tests::{Options, Server, TempDir, wait_for};

use crate::nats::{self, Nats};
use crate::peers::START_TIMEOUT;
use crate::table::{Contender, Figures, contender};
use crate::work::{BODY, Workload};
use crate::{Args, load};

/// The server that a row measures.
#[derive(Clone, Copy)]
pub(crate) enum Product<'a> {
    Skylark,
    Baseline(&'a PathBuf),
    Nats,
}

/// Returns a row for each selected server. `measure` gets the server and the arguments.
pub(crate) fn contenders(args: &Args, measure: fn(Product<'_>, &Args) -> Figures) -> Vec<Contender<'_>> {
    let baseline = args.baseline.as_ref().map(|program| ("Baseline".into(), Product::Baseline(program)));
    let nats = args.peers.then(Nats::version).flatten().map(|version| (format!("NATS {version}"), Product::Nats));
    let products = [Some(("Skylark".into(), Product::Skylark)), baseline, nats].into_iter().flatten();
    products.map(|(name, product)| contender(name, move || measure(product, args))).collect()
}

pub(crate) enum TopicServer {
    Skylark(Box<Server>, Options, TempDir),
    Nats(Nats),
}

impl TopicServer {
    /// Starts a server. `flags` apply only to Skylark.
    pub(crate) fn start(product: Product<'_>, flags: &[&str]) -> Self {
        let program = match product {
            Product::Skylark => None,
            Product::Baseline(program) => Some(program.clone()),
            Product::Nats => return Self::Nats(Nats::start(1, false).expect("start NATS")),
        };
        let options = Options { program, ..Options::default() }.with(flags);
        let (dir, server) = crate::start(&options);
        Self::Skylark(server.into(), options, dir)
    }

    /// Stops the server cleanly, calls `while_stopped` with its directory, and starts it again.
    pub(crate) fn restart(self, while_stopped: impl FnOnce(&TempDir)) -> Self {
        match self {
            Self::Skylark(server, options, dir) => {
                assert!(server.stop().success(), "the server did not stop cleanly");
                while_stopped(&dir);
                Self::Skylark(Server::start(&dir, &options).into(), options, dir)
            }
            Self::Nats(mut nats) => {
                nats.restart(while_stopped);
                Self::Nats(nats)
            }
        }
    }

    pub(crate) fn address(&self) -> &str {
        match self {
            Self::Skylark(server, ..) => &server.broker,
            Self::Nats(nats) => &nats.address,
        }
    }

    pub(crate) fn pid(&self) -> u32 {
        match self {
            Self::Skylark(server, ..) => server.pid(),
            Self::Nats(nats) => nats.pid,
        }
    }

    pub(crate) fn dir(&self) -> &TempDir {
        match self {
            Self::Skylark(.., dir) | Self::Nats(Nats { dir, .. }) => dir,
        }
    }

    /// Creates a Skylark topic with `attributes`, or a NATS stream with `max_bytes`.
    pub(crate) fn create_topic(&self, topic: &str, attributes: &str, max_bytes: Option<usize>) {
        if let Self::Skylark(server, ..) = self {
            return server.connect().create_topic_with(topic, 1, attributes);
        }
        let config = json!({ "name": topic, "storage": "file", "max_bytes": max_bytes }).to_string();
        let create = || nats::request(self.address(), &format!("$JS.API.STREAM.CREATE.{topic}"), &config);
        wait_for("NATS to create the stream", START_TIMEOUT, create);
    }

    /// Sends `count` messages round-robin to `topics`.
    pub(crate) fn fill(&self, topics: &[&str], count: usize) {
        load::send_count(self.address(), &mut self.sends(topics), 64, count);
    }

    pub(crate) fn sends(&self, topics: &[&str]) -> Workload {
        let publish = |topic| format!("PUB {topic} _INBOX.0 {BODY}\r\n{}\r\n", "x".repeat(BODY)).into_bytes();
        match self {
            Self::Skylark(..) => Workload::topic_sends(topics),
            Self::Nats(_) => Workload::nats_requests(topics.iter().map(publish).collect()),
        }
    }
}
