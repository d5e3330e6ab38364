//! Controls the driver programs in `tests/grpc`, which expose an official client through JSON lines.
//!
//! A request has an `id`, an `op` and the operation's arguments. The driver runs requests concurrently and answers
//! each with `{"to": id, "result": ..}` or `{"to": id, "error": ..}`. Clients, transactions and received messages stay
//! in the driver, and requests refer to them by numeric handle; `target` is the handle that the operation applies to.
//!
//! Drivers make no decisions. When a client calls its message listener or transaction checker, the driver sends the
//! message to the id in the `callbacks` field of the `open` request, and blocks the call until a `resolve` request.

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use serde_json::{Value, json};
use skylark_tests::{GrpcClient, TempDir, wait_for};

/// The longest wait for one event.
pub const TIMEOUT: Duration = Duration::from_secs(50);

type Channels = Arc<Mutex<HashMap<usize, Sender<Value>>>>;

/// A driver process, which is killed on drop.
pub struct Driver {
    pub client: GrpcClient,
    child: Child,
    stdin: Mutex<ChildStdin>,
    channels: Channels,
    next_id: AtomicUsize,
    /// Limits how many clients start at once. A burst would exceed their 3 s request timeout on a small host.
    startup_slots: [Mutex<()>; 4],
    next_slot: AtomicUsize,
    home: TempDir,
}

impl Driver {
    /// Returns one driver for each client. Tests that run at the same time share them, except for Node.js: that client
    /// crashes its process if a server stops right after the client's shutdown, as happens at the end of a test.
    pub fn all() -> [Arc<Self>; 4] {
        static SHARED: Mutex<[Weak<Driver>; 4]> = Mutex::new([const { Weak::new() }; 4]);
        let mut shared = lock(&SHARED);
        GrpcClient::ALL.map(|client| {
            let slot = &mut shared[client as usize];
            let running = slot.upgrade().filter(|_| client != GrpcClient::Node);
            let driver = running.unwrap_or_else(|| Arc::new(Self::start(client)));
            *slot = Arc::downgrade(&driver);
            driver
        })
    }

    pub fn start(client: GrpcClient) -> Self {
        Self::start_with(client, &[])
    }

    pub fn start_with(client: GrpcClient, environment: &[(&str, &str)]) -> Self {
        let source = match client {
            GrpcClient::Java => "Driver.java",
            GrpcClient::Go => "driver.go",
            GrpcClient::Node => "driver.mjs",
            GrpcClient::Python => "driver.py",
        };
        let home = TempDir::new();
        let stderr = File::create(home.join("stderr.txt")).expect("create the driver's stderr file");
        let mut command = client.program(&client.project().join(source)).command(home.path());
        command.envs(environment.iter().copied()).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(stderr);
        let mut child = command.spawn().expect("start the driver");
        let stdin = Mutex::new(child.stdin.take().expect("stdin is piped"));
        let stdout = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let channels = Channels::default();
        let routes = Arc::clone(&channels);
        std::thread::spawn(move || {
            // Clients may print lines of their own, which are not JSON.
            for line in stdout.lines().map_while(Result::ok) {
                if let Ok(line) = serde_json::from_str::<Value>(&line)
                    && let Some(id) = line["to"].as_u64()
                    && let Some(channel) = lock(&routes).get(&(id as usize))
                {
                    drop(channel.send(line));
                }
            }
            lock(&routes).clear();
        });
        let next_id = AtomicUsize::new(1);
        let next_slot = AtomicUsize::new(0);
        Self { client, child, stdin, channels, next_id, startup_slots: Default::default(), next_slot, home }
    }

    /// Keeps the client's logs after the driver stops.
    pub fn keep_logs(&self) {
        self.home.keep();
    }

    /// Starts a producer or consumer with the arguments of an `open` request.
    pub fn open(&self, mut arguments: Value) -> Result<Client<'_>, String> {
        let slot = self.next_slot.fetch_add(1, Ordering::Relaxed) % self.startup_slots.len();
        let _slot = lock(&self.startup_slots[slot]);
        let (id, callbacks) = self.channel();
        arguments["callbacks"] = id.into();
        Ok(Client { driver: self, handle: self.call("open", &Value::Null, arguments)?, callbacks })
    }

    /// Runs the operation `op` on the object with the handle `target`.
    pub fn call(&self, op: &str, target: &Value, arguments: Value) -> Result<Value, String> {
        let mut response = self.next(&self.request(op, target, arguments), op, TIMEOUT);
        match response["error"].as_str() {
            Some(error) => Err(error.to_owned()),
            None => Ok(response["result"].take()),
        }
    }

    fn request(&self, op: &str, target: &Value, mut arguments: Value) -> Receiver<Value> {
        let (id, response) = self.channel();
        arguments["id"] = id.into();
        arguments["op"] = op.into();
        if !target.is_null() {
            arguments["target"] = target.clone();
        }
        if lock(&self.stdin).write_all(format!("{arguments}\n").as_bytes()).is_err() {
            // The driver has exited. Closing the channel reports that to the caller.
            lock(&self.channels).remove(&id);
        }
        response
    }

    fn channel(&self) -> (usize, Receiver<Value>) {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = mpsc::channel();
        lock(&self.channels).insert(id, sender);
        (id, receiver)
    }

    #[track_caller]
    fn next(&self, channel: &Receiver<Value>, description: &str, timeout: Duration) -> Value {
        match channel.recv_timeout(timeout) {
            Ok(line) => line,
            Err(error) => panic!("waiting for {description}: {error}; logs are in {}", self.home.path().display()),
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// A producer or consumer in a driver. Messages are JSON objects with the fields `topic`, `body`, `tag`, `keys`,
/// `properties`, `group`, `lite`, `deliverAt` and `priority`. Received ones add `handle`, `id`, `bornAt` and `attempt`.
pub struct Client<'a> {
    driver: &'a Driver,
    handle: Value,
    callbacks: Receiver<Value>,
}

impl Client<'_> {
    pub fn try_call(&self, op: &str, arguments: Value) -> Result<Value, String> {
        self.driver.call(op, &self.handle, arguments)
    }

    #[track_caller]
    pub fn call(&self, op: &str, arguments: Value) -> Value {
        self.try_call(op, arguments).expect(op)
    }

    /// Sends a message and returns its receipt, which has the fields `id` and `recallHandle`.
    #[track_caller]
    pub fn send(&self, message: &Value) -> Value {
        self.call("send", json!({"message": message}))
    }

    /// Polls a simple consumer until it receives one message, and leaves the message unacknowledged.
    pub fn receive(&self, invisible_seconds: u32) -> Value {
        wait_for("a message", TIMEOUT, || {
            self.call("receive", json!({"max": 1, "invisibleSeconds": invisible_seconds})).get(0).cloned()
        })
    }

    #[track_caller]
    pub fn ack(&self, message: &Value) {
        self.call("ack", json!({"message": message["handle"]}));
    }

    /// Receives and acknowledges `count` messages with a simple consumer, one at a time.
    pub fn receive_and_ack(&self, count: usize) -> Vec<Value> {
        (0..count).map(|_| self.receive(60)).inspect(|message| self.ack(message)).collect()
    }

    /// Waits for the next call of the listener or checker, which stays blocked until [`Self::resolve`].
    #[track_caller]
    pub fn next_callback(&self) -> Value {
        self.next_callback_within(TIMEOUT)
    }

    #[track_caller]
    pub fn next_callback_within(&self, timeout: Duration) -> Value {
        self.driver.next(&self.callbacks, "a listener or checker call", timeout)["result"].take()
    }

    /// Makes the listener return success or failure, or the checker commit or roll back.
    pub fn resolve(&self, message: &Value, success: bool) {
        self.driver.call("resolve", &message["handle"], json!({"success": success})).expect("resolve");
    }

    /// Returns the next `count` messages of a push consumer, whose listener accepts them.
    #[track_caller]
    pub fn consume(&self, count: usize) -> Vec<Value> {
        self.consume_with(count, |_| true)
    }

    /// Returns the next `count` deliveries to a push consumer, whose listener returns the result of `accept`.
    #[track_caller]
    pub fn consume_with(&self, count: usize, mut accept: impl FnMut(&Value) -> bool) -> Vec<Value> {
        let mut messages = Vec::new();
        while messages.len() < count {
            let description = format!("the delivery after {:?}", bodies(&messages));
            let message = self.driver.next(&self.callbacks, &description, TIMEOUT)["result"].take();
            self.resolve(&message, accept(&message));
            messages.push(message);
        }
        messages
    }

    /// Leaves the client running until its process ends.
    pub fn abandon(mut self) {
        self.handle.take();
    }

    /// Shuts the client down and waits for it.
    pub fn close(mut self) {
        self.driver.call("close", &self.handle.take(), json!({})).expect("close");
    }
}

impl Drop for Client<'_> {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            self.driver.request("close", &self.handle, json!({}));
        }
    }
}

pub fn bodies(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["body"].as_str().expect("a body")).collect()
}

pub fn sorted<T: Ord>(mut items: Vec<T>) -> Vec<T> {
    items.sort();
    items
}

/// Locks `mutex` even if a failed scenario has poisoned it.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
