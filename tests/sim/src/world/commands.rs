//! Runs the real code of `skylark drain` and `--keep-order` in virtual time, one command after another.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use skylark_admin::operator::{Cluster, Drain, DrainHost, GroupChange, TopicChange};
use skylark_admin::{CommandError, Exchange, Invocation, Transport};
use skylark_core::ids::Call;
use skylark_core::session::{Incoming, Session};
use skylark_core::time::Unix;
use skylark_core::wire::body::drain::ObligationKind;
use skylark_core::wire::reply::Reply;

use super::{Event, OPERATOR, World};
use crate::net::encode_reply;
use crate::node::{EPOCH, broker_name};
use crate::plan::{Step, StepKind};
use crate::workload::topic_name;

const POLL_US: u64 = 10_000;
const TIMEOUT_US: u64 = 3_000_000;
const RETRY_MS: u64 = 500;
/// The time within which the commands must finish after the last fault, in seconds.
const FINISH_SECONDS: u64 = 600;

type Task<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

#[derive(Default)]
pub struct Commands {
    /// The unfinished commands. The first one is running.
    steps: VecDeque<Step>,
    running: Option<Task<'static, Result<(), CommandError>>>,
    kill_at: Option<u64>,
    last_error: String,
    /// The original call of each request in flight, by the negative id under which a server got it.
    calls: BTreeMap<i32, Call>,
    host: Host,
}

#[derive(Clone, Default)]
struct Host(Rc<Mailbox>);

#[derive(Default)]
struct Mailbox {
    time: Cell<u64>,
    last_id: Cell<i32>,
    requests: RefCell<Vec<(i32, String, Vec<u8>)>>,
    responses: RefCell<BTreeMap<i32, Vec<u8>>>,
}

impl Host {
    async fn wait<T>(&self, limit_us: u64, ready: impl Fn() -> Option<T>) -> Option<T> {
        let deadline = self.0.time.get() + limit_us;
        poll_fn(|context| match ready() {
            None if self.0.time.get() < deadline => {
                context.waker().wake_by_ref();
                Poll::Pending
            }
            result => Poll::Ready(result),
        })
        .await
    }

    async fn run(self, step: Step, namesrvs: Vec<String>) -> Result<(), CommandError> {
        DrainHost::sleep(&self, RETRY_MS).await;
        let cluster = &Cluster::discover(Invocation::new(self.clone(), namesrvs, None), &[], None).await?;
        if step.kind == StepKind::Drain {
            let drain = Drain { cluster, host: &self, broker: &broker_name(step.a as usize), moves_unread: true };
            let Some(left) = drain.advance().await? else { return Ok(()) };
            // No worker ever matches the other tags, so the operator declares the filter, as the command advises.
            let attributes = vec![("filter.tags".into(), "a || b".into())];
            let change = GroupChange { attributes, ..GroupChange::default() };
            for obligation in left.iter().filter(|it| it.kind == ObligationKind::Unclaimed) {
                cluster.update_group(cluster.plan_group_change(&obligation.group, &change, false).await).await;
            }
            return Err(CommandError::Failed(format!("{left:?}")));
        }
        let change = TopicChange { write_queues: Some(step.c as i32), ..TopicChange::default() };
        let plan = cluster.plan_topic_change(&topic_name(0), &change, false).await;
        cluster.update_topics_in_order(vec![plan], async |_| DrainHost::sleep(&self, RETRY_MS).await).await
    }
}

impl Transport for Host {
    fn exchange<'a>(&'a self, address: &'a str, frame: Vec<u8>) -> Exchange<'a> {
        let id = self.0.last_id.get() - 1;
        self.0.last_id.set(id);
        self.0.requests.borrow_mut().push((id, address.into(), frame));
        let response = self.wait(TIMEOUT_US, move || self.0.responses.borrow_mut().remove(&id));
        Box::pin(async { response.await.ok_or_else(|| "timed out".into()) })
    }

    fn sleep(&self, duration: Duration) -> Task<'_, ()> {
        Box::pin(DrainHost::sleep(self, duration.as_millis() as u64))
    }
}

impl DrainHost for Host {
    fn now(&self) -> Unix {
        Unix(EPOCH + (self.0.time.get() / 1000) as i64)
    }

    async fn sleep(&self, ms: u64) {
        self.wait(ms * 1000, || None::<()>).await;
    }

    fn report(&self, _: &str) {}
}

impl World {
    pub(super) fn queue_command(&mut self, step: &Step) {
        self.oracle.may_move_keys = true;
        self.oracle.draining = self.oracle.draining.or((step.kind == StepKind::Drain).then_some(step.a as usize));
        self.commands.kill_at = Some(self.time + step.b * 1000);
        self.commands.steps.push_back(step.clone());
        if self.commands.steps.len() == 1 {
            self.poll_command();
        }
    }

    pub(super) fn poll_command(&mut self) {
        let (Some(step), host) = (self.commands.steps.front().cloned(), self.commands.host.clone()) else { return };
        host.0.time.set(self.time);
        let is_killed = self.commands.kill_at.take_if(|at| *at <= self.time).is_some();
        let mut task = self.commands.running.take().filter(|_| !is_killed).unwrap_or_else(|| {
            let namesrvs = (0..self.brokers().start).map(|node| self.address(node).to_string()).collect();
            Box::pin(host.clone().run(step.clone(), namesrvs))
        });
        match task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => self.commands.running = Some(task),
            Poll::Ready(Err(error)) => {
                self.log(|| format!("{} is unfinished: {error}", step.kind.name()));
                self.commands.last_error = error.to_string();
            }
            Poll::Ready(Ok(())) => {
                self.log(|| format!("{} is done", step.kind.name()));
                self.commands.steps.pop_front();
                self.coverage.hit_if(step.kind == StepKind::Drain, "broker drained");
            }
        }
        for (id, address, frame) in host.0.requests.take() {
            self.deliver_request(id, &address, frame);
        }
        if !self.commands.steps.is_empty() {
            self.push(self.time + POLL_US, Event::PollCommand);
        }
    }

    fn deliver_request(&mut self, id: i32, address: &str, mut frame: Vec<u8>) {
        let mut session = Session::new(OPERATOR);
        session.split(&mut frame).expect("a valid frame");
        if let Some(node) = self.resolve(0, address).filter(|node| self.nodes[*node].paused_until <= self.time)
            && let Some(Incoming::Request(call, request)) = session.get(0, &frame)
        {
            self.commands.calls.insert(id, call);
            self.oracle.on_command_request(self.logical_broker(node).unwrap_or(node), &request);
            self.operate(node, id, request);
        }
    }

    pub(super) fn on_command_response<L: AsRef<[u8]>>(&mut self, id: i32, reply: &Reply<L>) {
        if let Some(call) = self.commands.calls.remove(&id) {
            self.commands.host.0.responses.borrow_mut().insert(id, encode_reply(&call, reply));
        }
    }

    /// Runs until all commands have succeeded (SIM-5).
    pub(super) fn finish_commands(&mut self) {
        for _ in 0..FINISH_SECONDS {
            if self.commands.steps.is_empty() || self.violation.is_some() {
                return;
            }
            self.run_until(self.time + 1_000_000);
        }
        self.record_violation("SIM-5", format!("a command does not finish: {}", self.commands.last_error));
    }
}
