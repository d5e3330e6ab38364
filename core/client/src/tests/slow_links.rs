//! Tests of timeouts on connections that carry large transfers.

use super::*;

/// The bytes that a link of 1 Mbit/s carries in one tick.
const TICK_BYTES: usize = 12_500;
const TICK_MS: u64 = 100;

/// A connected producer whose frames to the broker wait in a buffer that reports no progress.
struct SlowLink {
    world: World,
    conn: ConnId,
    uplink: VecDeque<Vec<u8>>,
    /// The bytes of the first frame in `uplink` that have been transmitted.
    transmitted: usize,
}

impl SlowLink {
    fn new() -> Self {
        let mut world = World::new(&["a"]).topic("T", 1).topic("U", 1);
        let now = world.time();
        world.client.send(now, "P", OutgoingMessage::new("T", "first"), &SendOptions::default()).unwrap();
        world.advance(10);
        let address = world.address("a");
        let conn = *world.conns.iter().find(|(_, other)| **other == address).unwrap().0;
        Self { world, conn, uplink: VecDeque::new(), transmitted: 0 }
    }

    fn send(&mut self, topic: &str, len: usize) -> SendId {
        let now = self.world.time();
        let message = OutgoingMessage::new(topic, alloc::vec![7; len]);
        let id = self.world.client.send(now, "P", message, &SendOptions::default()).unwrap();
        self.route_outputs();
        id
    }

    fn route_outputs(&mut self) {
        loop {
            let outputs = &mut self.world.client.connections.outputs;
            if let Some(Output::SendFrame { conn, frame }) = outputs.front_mut()
                && *conn == self.conn
            {
                self.uplink.push_back(core::mem::take(frame));
                outputs.pop_front();
            } else if !self.world.step() {
                return;
            }
        }
    }

    /// Advances the clock by one tick, in which the uplink carries `bytes`.
    fn tick(&mut self, bytes: usize) {
        self.world.now = self.world.now.plus_ms(TICK_MS);
        self.transmitted += bytes;
        while let Some(len) = self.uplink.front().map(Vec::len).filter(|len| *len <= self.transmitted) {
            self.transmitted -= len;
            let frame = self.uplink.pop_front().unwrap();
            if let Some((call, reply)) = self.world.serve(self.conn, frame) {
                self.world.respond(self.conn, &call, &reply);
            }
        }
        if self.uplink.is_empty() {
            self.transmitted = 0;
        }
        let now = self.world.time();
        self.world.client.handle_timeout(now);
        self.route_outputs();
    }

    fn report_transfer(&mut self) {
        let now = self.world.time();
        self.world.client.handle_transfer(now, self.conn);
    }

    /// Calls `tick` until the send completes. Returns the kind of its error, if any, and the elapsed virtual ms.
    fn finish(&mut self, id: SendId, mut tick: impl FnMut(&mut Self)) -> (Option<ErrorKind>, u64) {
        let start = self.world.now;
        while !self.world.is_sent(id) {
            assert!(self.world.now.ms_since(start) < 1_000_000, "the send never completes");
            tick(self);
        }
        (self.world.sent(id).err().map(|error| error.kind), self.world.now.ms_since(start))
    }

    fn is_open(&self) -> bool {
        self.world.conns.contains_key(&self.conn)
    }
}

#[test]
fn large_send_and_requests_behind_it_survive_a_slow_uplink() {
    for len in [600_000, 4 << 20] {
        let mut link = SlowLink::new();
        // The route of this topic is not cached, so the send first waits for it.
        let ids = [link.send("U", len), link.send("T", 10)];
        for id in ids {
            assert_eq!(link.finish(id, |link| link.tick(TICK_BYTES)).0, None, "{len} bytes");
        }
        assert_eq!(link.world.count("send U/0"), 1);
        assert!(link.is_open());
    }
}

#[test]
fn backlog_of_small_sends_survives_a_slow_uplink() {
    let mut link = SlowLink::new();
    let ids: Vec<SendId> = (0..256).map(|_| link.send("T", 2_000)).collect();
    for id in ids {
        assert_eq!(link.finish(id, |link| link.tick(TICK_BYTES / 10)).0, None);
    }
    assert_eq!(link.world.count("send T/0"), 257);
}

#[test]
fn upload_below_the_minimum_rate_succeeds_while_it_reports_progress() {
    let mut link = SlowLink::new();
    let id = link.send("T", 600_000);
    let tick = |link: &mut SlowLink| {
        link.report_transfer();
        link.tick(TICK_BYTES / 20);
    };
    assert_eq!(link.finish(id, tick).0, None);
}

#[test]
fn dead_connection_is_closed_after_the_time_allowed_for_its_upload() {
    for (len, allowed_ms) in [(10, 3_000), (640_000, 13_100)] {
        let mut link = SlowLink::new();
        let id = link.send("T", len);
        assert_eq!(link.finish(id, |link| link.tick(0)), (Some(ErrorKind::Timeout), allowed_ms));
        assert!(!link.is_open());
    }
}

#[test]
fn request_waits_for_a_download_and_times_out_when_it_stalls() {
    let mut link = SlowLink::new();
    let id = link.send("T", 10);
    for _ in 0..600 {
        link.tick(0);
        link.report_transfer();
    }
    assert!(link.is_open() && !link.world.is_sent(id));
    assert_eq!(link.finish(id, |link| link.tick(0)), (Some(ErrorKind::Timeout), 3_000));
    assert!(!link.is_open());
}

#[test]
fn unanswered_request_times_out_on_a_busy_connection() {
    for (has_large_responses, allowed_ms) in [(false, 3_000), (true, 6_000)] {
        let mut link = SlowLink::new();
        let id = link.send("T", 10);
        link.uplink.clear();
        let tick = |link: &mut SlowLink| {
            link.send("T", 10);
            if has_large_responses {
                link.report_transfer();
            }
            link.tick(TICK_BYTES);
        };
        assert_eq!(link.finish(id, tick), (Some(ErrorKind::Timeout), allowed_ms));
        assert!(link.is_open());
    }
}
