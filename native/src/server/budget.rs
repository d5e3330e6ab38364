//! Memory and connection limits for a listener (SEC-7, SEC-10).
//!
//! A connection is *unverified* until it has sent one complete, valid frame. All unverified connections of a listener
//! share a small memory budget, their number is limited per source address, and their first frame must arrive before a
//! deadline. At a limit, the oldest unverified connection is evicted for a newer one. After its first valid frame, a connection
//! is *established* and uses the listener's larger budget. Connections with a token have a third budget and limits
//! per subject, so that token holders cannot crowd out each other or the users with access keys. Established
//! gRPC connections have a budget of their own too, because each of them buffers many requests at once.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{AbortHandle, Abortable};
use skylark_core::settings::DEFAULT_MAX_CONNECTIONS;
use tokio::time::Instant;

/// Number of buffer bytes per connection that do not count toward any memory budget.
pub const FREE_BYTES: usize = 8 << 10;
/// Limit in bytes on the total buffer size of a listener's unverified connections, which are those that have not yet
/// sent a valid frame.
const UNVERIFIED_BYTES: usize = 4 * ADDRESS_BYTES;
/// Limit in bytes on the total buffer size of a listener's established connections, which are those that have sent a
/// valid frame.
const ESTABLISHED_BYTES: usize = 256 << 20;
/// Limit in bytes on the total memory of a listener's established gRPC connections.
const GRPC_BYTES: usize = 512 << 20;
/// Maximum number of unverified connections from one address. An IPv6 /64 network counts as one address, because one
/// client usually controls all of it.
const MAX_PER_ADDRESS: usize = 1024;
/// Total buffer bytes for the connections from one address that have not yet sent a valid frame, and for those of
/// one token subject. The limit exceeds the maximum frame size, because a client's first request may be a large message.
const ADDRESS_BYTES: usize = 18 << 20;
/// One in this many connections is reserved for clients without a token.
const NON_TOKEN_SHARE: usize = 16;
/// Time for a new connection to authenticate. It exceeds the 10 s for which clients wait for a token provider.
pub const AUTH_TIMEOUT: Duration = Duration::from_secs(15);
/// Age at which a subject's oldest connection, which may be dead, gives way to a new one. It limits how often live
/// connections replace each other.
const REPLACEABLE_AGE: Duration = Duration::from_secs(15);
/// Base timeout for a new connection to send its first valid frame. One second is added for every [`MIN_RATE`] bytes of
/// the frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum rate at which a new connection must send its first frame, in bytes per second.
const MIN_RATE: usize = 64 << 10;

/// Returns the time limit for a new connection to send its first frame, if that frame has `len` bytes.
pub fn frame_timeout(len: usize) -> Duration {
    FRAME_TIMEOUT + Duration::from_secs((len / MIN_RATE) as u64)
}

#[derive(Debug, Default)]
struct Pool {
    used: AtomicUsize,
}

impl Pool {
    fn try_acquire(&self, bytes: usize, max: usize) -> bool {
        self.used
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |used| (used + bytes <= max).then_some(used + bytes))
            .is_ok()
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The connections of a listener that have not yet sent a valid frame.
#[derive(Debug, Default)]
struct Unverified {
    next_id: u64,
    /// The connections by id, and therefore oldest first.
    entries: BTreeMap<u64, Entry>,
    addresses: Usage<IpAddr>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    bytes: usize,
    task: Option<AbortHandle>,
}

impl Unverified {
    fn remove(&mut self, id: u64) -> Option<Entry> {
        let entry = self.entries.remove(&id)?;
        release(&mut self.addresses, &entry.address, entry.bytes);
        self.bytes -= entry.bytes;
        Some(entry)
    }

    /// Closes the oldest matching connection whose id is below `before`. Returns `None` if there is none.
    fn evict(&mut self, before: u64, matches: impl Fn(&Entry) -> bool) -> Option<()> {
        let (&id, _) = self.entries.range(..before).find(|(_, entry)| matches(entry))?;
        let Entry { address, task, .. } = self.remove(id)?;
        tracing::debug!(%address, "connection closed: a newer unverified connection needs its place");
        task.inspect(AbortHandle::abort);
        Some(())
    }

    fn resize(&mut self, id: u64, bytes: usize) -> Option<()> {
        let &Entry { address, bytes: before, .. } = self.entries.get(&id).filter(|_| bytes <= ADDRESS_BYTES)?;
        while self.addresses.get(&address)?.1 - before + bytes > ADDRESS_BYTES {
            self.evict(id, |entry| entry.bytes > 0 && entry.address == address)?;
        }
        while self.bytes - before + bytes > UNVERIFIED_BYTES {
            self.evict(id, |entry| entry.bytes > 0)?;
        }
        for total in [&mut self.bytes, &mut self.addresses.get_mut(&address)?.1, &mut self.entries.get_mut(&id)?.bytes]
        {
            *total = *total - before + bytes;
        }
        Some(())
    }
}

/// The memory budgets and connection counts of one listener.
#[derive(Debug, Default)]
pub struct Budgets {
    /// The limit on connections, if it is not the default.
    max_connections: Option<usize>,
    unverified: Mutex<Unverified>,
    established: Pool,
    grpc: Pool,
    connections: Pool,
    token_bytes: Pool,
    token_connections: Pool,
    subjects: Mutex<Usage<Arc<str>>>,
    subject_tasks: Mutex<SubjectTasks>,
}

/// The time of admission and the task of each connection with a token, by subject and connection id.
type SubjectTasks = BTreeMap<(Arc<str>, u64), (Instant, AbortHandle)>;

impl Budgets {
    pub fn new(max_connections: usize) -> Arc<Self> {
        Arc::new(Self { max_connections: Some(max_connections), ..Self::default() })
    }

    fn max_connections(&self) -> usize {
        self.max_connections.unwrap_or(DEFAULT_MAX_CONNECTIONS)
    }

    /// Admits a new connection, which counts as unverified until it sends a valid frame. Returns `None` if established
    /// connections fill the listener. Serve the connection with [`Reservation::until_evicted`].
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Option<Reservation> {
        let address = address_key(address);
        let mut unverified = lock(&self.unverified);
        let id = unverified.next_id;
        if unverified.addresses.get(&address).is_some_and(|(count, _)| *count >= MAX_PER_ADDRESS) {
            unverified.evict(id, |entry| entry.address == address)?;
        } else if self.connections() >= self.max_connections() {
            unverified.evict(id, |_| true)?;
        }
        unverified.next_id += 1;
        unverified.entries.insert(id, Entry { address, bytes: 0, task: None });
        unverified.addresses.entry(address).or_default().0 += 1;
        let mut reservation = self.admit_established();
        reservation.unverified_id = Some(id);
        Some(reservation)
    }

    /// Closes the oldest unverified connection, if there is one.
    pub fn evict_oldest(&self) {
        lock(&self.unverified).evict(u64::MAX, |_| true);
    }

    /// Closes a subject's oldest connection if it is old enough, and returns whether it did.
    fn evict_oldest_of(&self, name: &Arc<str>) -> bool {
        let mut tasks = lock(&self.subject_tasks);
        let keys = (Arc::clone(name), 0)..(Arc::clone(name), u64::MAX);
        let oldest = tasks.range(keys).find(|(_, (at, _))| at.elapsed() >= REPLACEABLE_AGE).map(|(key, _)| key.clone());
        oldest.and_then(|key| tasks.remove(&key)).inspect(|(_, task)| task.abort()).is_some()
    }

    /// Returns the number of open connections.
    pub fn connections(&self) -> usize {
        self.connections.used.load(Ordering::Relaxed)
    }

    /// Registers a trusted connection, such as one that this process opened. It counts as established without having to
    /// send a valid frame first, and no connection limit applies to it.
    pub fn admit_established(self: &Arc<Self>) -> Reservation {
        self.connections.used.fetch_add(1, Ordering::Relaxed);
        Reservation {
            budgets: Arc::clone(self),
            unverified_id: None,
            task: None,
            subject: None,
            is_grpc: false,
            reserved: 0,
        }
    }
}

/// One connection's share of its listener's [`Budgets`]: its buffer memory, and one count toward the connection limit.
/// Dropping the value releases both.
#[derive(Debug)]
pub struct Reservation {
    budgets: Arc<Budgets>,
    unverified_id: Option<u64>,
    /// The connection's id, and the handle that evicts it.
    task: Option<(u64, AbortHandle)>,
    /// The subject name of the connection's token. A connection with a subject is established.
    subject: Option<Arc<str>>,
    is_grpc: bool,
    reserved: usize,
}

impl Reservation {
    /// Returns `true` until the connection has sent a valid frame.
    pub fn is_unverified(&self) -> bool {
        self.unverified_id.is_some()
    }

    /// Counts an unverified connection toward the limits of the client that a proxy has named.
    pub fn set_address(&mut self, address: IpAddr) {
        let (Some(id), address) = (self.unverified_id, address_key(address)) else { return };
        let mut unverified = lock(&self.budgets.unverified);
        let Some(entry) = unverified.remove(id) else { return };
        if unverified.addresses.get(&address).is_some_and(|(count, _)| *count >= MAX_PER_ADDRESS) {
            unverified.evict(u64::MAX, |entry| entry.address == address);
        }
        let (count, bytes) = unverified.addresses.entry(address).or_default();
        *count += 1;
        *bytes += entry.bytes;
        unverified.bytes += entry.bytes;
        unverified.entries.insert(id, Entry { address, ..entry });
    }

    /// Runs the connection's future, and drops it if the connection is evicted.
    pub fn until_evicted<F: Future>(mut self, serve: impl FnOnce(Self) -> F) -> Abortable<F> {
        let (task, registration) = AbortHandle::new_pair();
        if let Some(id) = self.unverified_id {
            self.task = Some((id, task.clone()));
            match lock(&self.budgets.unverified).entries.get_mut(&id) {
                Some(entry) => entry.task = Some(task),
                None => task.abort(),
            }
        }
        Abortable::new(serve(self), registration)
    }

    /// Selects the budget for gRPC connections, which applies once this unverified connection is established.
    pub fn use_grpc_budget(&mut self) {
        debug_assert!(self.is_unverified());
        self.is_grpc = true;
    }

    /// Sets the reservation to `bytes`, the total size of the connection's buffers. Returns `false` if that would
    /// exceed a budget.
    #[must_use]
    pub fn resize(&mut self, bytes: usize) -> bool {
        let bytes = bytes.saturating_sub(FREE_BYTES);
        if bytes == self.reserved {
            return true;
        }
        if let Some(id) = self.unverified_id {
            return lock(&self.budgets.unverified).resize(id, bytes).inspect(|()| self.reserved = bytes).is_some();
        }
        let (pool, max) = self.pool();
        if !self.charge_subject(self.reserved, bytes) {
            return false;
        }
        if bytes > self.reserved {
            if !pool.try_acquire(bytes - self.reserved, max) {
                self.charge_subject(bytes, self.reserved);
                return false;
            }
        } else {
            pool.release(self.reserved - bytes);
        }
        self.reserved = bytes;
        true
    }

    /// Moves this connection's reserved memory from the budget for unverified connections to the budget for established
    /// ones. Call this after the first valid frame.
    pub fn mark_established(&mut self) {
        let Some(id) = self.unverified_id.take() else { return };
        lock(&self.budgets.unverified).remove(id);
        // Charge the memory to the budget for established connections even if that exceeds the limit, because the
        // buffers are already allocated. The limit applies when this connection next requests more memory.
        self.pool().0.used.fetch_add(self.reserved, Ordering::Relaxed);
    }

    /// Moves this connection to the budget for token holders, under the subject `name` instead of any earlier subject.
    /// Fails without a change if the subject has `max` recent connections, or if token holders have too many in total.
    pub fn assign_subject(&mut self, name: &Arc<str>, max: usize) -> Result<(), &'static str> {
        if self.subject.as_ref() == Some(name) {
            return Ok(());
        }
        let budgets = Arc::clone(&self.budgets);
        let mut subjects = lock(&budgets.subjects);
        if subjects.get(name).is_some_and(|(count, _)| *count >= max) && !budgets.evict_oldest_of(name) {
            return Err(
                "the token's subject has too many connections (maxSubjectConnections); close one, or raise that setting",
            );
        }
        let total = budgets.max_connections();
        if !budgets.token_connections.try_acquire(1, total - total / NON_TOKEN_SHARE) {
            return Err("the server has reached its limit of connections with tokens (maxConnections); retry later");
        }
        let (count, bytes) = subjects.entry(Arc::clone(name)).or_default();
        *count += 1;
        *bytes += self.reserved;
        drop(subjects);
        self.release();
        budgets.token_bytes.used.fetch_add(self.reserved, Ordering::Relaxed);
        self.subject = Some(Arc::clone(name));
        if let Some((id, task)) = self.task.clone() {
            lock(&budgets.subject_tasks).insert((Arc::clone(name), id), (Instant::now(), task));
        }
        Ok(())
    }

    /// Updates the memory that the connection's subject uses, when the connection goes from `before` to `after`
    /// bytes. Returns `false` if an increase would exceed [`ADDRESS_BYTES`].
    fn charge_subject(&self, before: usize, after: usize) -> bool {
        self.subject.as_ref().is_none_or(|subject| charge(&mut lock(&self.budgets.subjects), subject, before, after))
    }

    /// Removes the connection from its memory budget, and from the counts of its address or subject.
    fn release(&mut self) {
        match self.unverified_id.take() {
            Some(id) => drop(lock(&self.budgets.unverified).remove(id)),
            None => self.pool().0.release(self.reserved),
        }
        if let Some(subject) = self.subject.take() {
            release(&mut lock(&self.budgets.subjects), &subject, self.reserved);
            self.budgets.token_connections.release(1);
            if let Some((id, _)) = self.task {
                lock(&self.budgets.subject_tasks).remove(&(subject, id));
            }
        }
    }

    fn pool(&self) -> (&Pool, usize) {
        if self.subject.is_some() {
            (&self.budgets.token_bytes, ESTABLISHED_BYTES)
        } else if self.is_grpc {
            (&self.budgets.grpc, GRPC_BYTES)
        } else {
            (&self.budgets.established, ESTABLISHED_BYTES)
        }
    }
}

/// The number of connections and the total size of their buffers, by address or by subject.
type Usage<K> = HashMap<K, (usize, usize)>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn charge<K: Eq + Hash>(usage: &mut Usage<K>, key: &K, before: usize, after: usize) -> bool {
    let Some((_, bytes)) = usage.get_mut(key) else { return false };
    let total = *bytes - before + after;
    let fits = after <= before || total <= ADDRESS_BYTES;
    if fits {
        *bytes = total;
    }
    fits
}

fn release<K: Eq + Hash>(usage: &mut Usage<K>, key: &K, reserved: usize) {
    if let Some((count, bytes)) = usage.get_mut(key) {
        *bytes -= reserved;
        *count -= 1;
        if *count == 0 {
            usage.remove(key);
        }
    }
}

/// Returns the key for per-address limits: the /64 prefix of an IPv6 address, or else the address itself.
fn address_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        other => other,
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
        self.budgets.connections.release(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    const A: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const B: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

    fn is_evicted(reservation: Reservation) -> bool {
        reservation.until_evicted(|_| async {}).is_aborted()
    }

    #[test]
    fn unverified_and_established_connections_have_separate_budgets_sec_7() {
        let budgets = Arc::new(Budgets::default());
        let mut reservations: Vec<_> =
            (1..=5).map(|n| budgets.admit(Ipv4Addr::new(127, 0, 0, n).into()).expect("admitted")).collect();
        assert!(!reservations[0].resize(ADDRESS_BYTES + FREE_BYTES + 1), "one address must not use the whole budget");
        assert!(reservations[1..].iter_mut().all(|reservation| reservation.resize(ADDRESS_BYTES + FREE_BYTES)));
        assert!(!reservations[0].resize(FREE_BYTES + 1), "the oldest connection evicts no other");
        reservations[4].mark_established();
        assert!(reservations[0].resize(ADDRESS_BYTES + FREE_BYTES));
        assert!(budgets.admit([127, 0, 0, 6].into()).expect("admitted").resize(FREE_BYTES + 1));
        assert!(is_evicted(reservations.remove(0)) && !is_evicted(reservations.remove(0)));
        drop(reservations);
        assert_eq!(lock(&budgets.unverified).bytes, 0);
        assert_eq!(budgets.established.used.load(Ordering::Relaxed), 0);
        assert!(lock(&budgets.unverified).addresses.is_empty());
    }

    #[test]
    fn grpc_connections_cannot_use_the_budget_of_other_connections() {
        let budgets = Arc::new(Budgets::default());
        let [mut grpc, mut remoting] = [A, A].map(|address| budgets.admit(address).expect("admitted"));
        grpc.use_grpc_budget();
        assert!(grpc.resize(ADDRESS_BYTES) && !grpc.resize(2 * ADDRESS_BYTES), "the connection is still unverified");
        grpc.mark_established();
        remoting.mark_established();
        assert!(grpc.resize(GRPC_BYTES + FREE_BYTES) && !grpc.resize(GRPC_BYTES + FREE_BYTES + 1));
        assert!(remoting.resize(ESTABLISHED_BYTES));
        drop(grpc);
        assert_eq!(budgets.grpc.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn subject_has_its_own_connection_and_memory_limits() {
        let budgets = Arc::new(Budgets::default());
        let alice: Arc<str> = "alice".into();
        let bob: Arc<str> = "bob".into();
        let [mut first, mut second, mut third] = [A, A, B].map(|address| budgets.admit(address).expect("admitted"));
        assert!(first.resize(ADDRESS_BYTES + FREE_BYTES));
        assert_eq!([first.assign_subject(&alice, 2), second.assign_subject(&alice, 2)], [Ok(()); 2]);
        assert!(third.assign_subject(&alice, 2).is_err() && third.is_unverified());
        assert_eq!(first.assign_subject(&alice, 2), Ok(()), "a refresh is not another connection");
        assert!(!second.resize(FREE_BYTES + 1), "the connections of a subject share its memory");
        assert_eq!(second.assign_subject(&bob, 2), Ok(()));
        assert!(second.resize(FREE_BYTES + 1) && third.assign_subject(&alice, 2).is_ok());
        assert_eq!(budgets.established.used.load(Ordering::Relaxed), 0, "other connections keep their budget");
        drop((first, second, third));
        for pool in [&budgets.token_bytes, &budgets.token_connections] {
            assert_eq!(pool.used.load(Ordering::Relaxed), 0);
        }
        assert!(budgets.subjects.lock().expect("lock").is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn dead_connections_do_not_lock_their_subject_out() {
        let budgets = Arc::new(Budgets::default());
        let connect = |name: &str| {
            let mut is_admitted = false;
            let task = budgets.admit(A).expect("admitted").until_evicted(|mut held| {
                is_admitted = held.assign_subject(&name.into(), 2).is_ok();
                async { drop(held) }
            });
            is_admitted.then_some(task)
        };
        let old = ["bob", "alice", "alice"].map(|name| connect(name).expect("admitted"));
        assert!(connect("alice").is_none());
        tokio::time::advance(REPLACEABLE_AGE).await;
        assert!(connect("alice").is_some());
        assert_eq!(old.map(|task| task.is_aborted()), [false, true, false]);
        assert!(lock(&budgets.subject_tasks).is_empty());
    }

    #[test]
    fn ipv6_network_counts_as_one_address_sec_7() {
        let budgets = Arc::new(Budgets::default());
        let admit = |host: u16| budgets.admit(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host).into());
        let mut first = admit(1).expect("admitted");
        let mut second = admit(2).expect("admitted");
        assert!(first.resize(ADDRESS_BYTES + FREE_BYTES) && second.resize(FREE_BYTES + 1));
        assert!(is_evicted(first));
    }

    #[test]
    fn connection_limit_applies_per_address_sec_7() {
        let budgets = Arc::new(Budgets::default());
        let mut reservations: Vec<_> = (0..MAX_PER_ADDRESS).map(|_| budgets.admit(A).expect("admitted")).collect();
        reservations[0].mark_established();
        reservations.extend([B, A, A].map(|address| budgets.admit(address).expect("admitted")));
        let evicted: Vec<_> = reservations.drain(..3).map(is_evicted).collect();
        assert_eq!(evicted, [false, true, false]);
    }

    #[test]
    fn only_unverified_connections_give_way_at_the_connection_limit() {
        let budgets = Budgets::new(1);
        let idle = budgets.admit(A).expect("admitted").until_evicted(|held| async { drop(held) });
        let mut user = budgets.admit(B).expect("admitted");
        assert!(idle.is_aborted());
        drop(idle);
        user.mark_established();
        assert!(budgets.admit(A).is_none());
    }
}
