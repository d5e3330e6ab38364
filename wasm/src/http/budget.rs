//! Limits the memory of all HTTP requests, and the requests and memory of each token subject (SEC-10).

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use skylark_core::ordered::OrdMap;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::Refusal;
use skylark_http::Charge as _;

use crate::guard::SUBJECT_INPUT_BYTES;

/// Approximate memory that an idle request needs, in bytes.
const REQUEST_BYTES: usize = 8 << 10;

/// The number of requests and the memory of each subject that has any request.
type Subjects = Rc<RefCell<OrdMap<Arc<str>, (usize, Pool)>>>;

#[derive(Clone)]
struct Pool {
    used: Arc<AtomicUsize>,
    max: usize,
}

pub(super) struct Budget {
    total: Pool,
    subjects: Subjects,
    max_subject_requests: usize,
}

/// One request's access to the budget.
pub(super) struct Share {
    base: Charge,
    subject: Option<(Arc<str>, Subjects)>,
}

pub(super) struct Charge {
    pools: [Option<Pool>; 2],
    bytes: usize,
}

impl Budget {
    pub(super) fn new(max: usize, max_subject_requests: usize) -> Self {
        Self { total: Pool { used: Arc::default(), max }, subjects: Rc::default(), max_subject_requests }
    }

    pub(super) fn admit(&self, subject: Option<&Arc<str>>) -> Result<Share, Refusal> {
        let mut share = Share { base: Charge { pools: [Some(self.total.clone()), None], bytes: 0 }, subject: None };
        if let Some(id) = subject {
            let mut subjects = self.subjects.borrow_mut();
            let max = SUBJECT_INPUT_BYTES.min(self.total.max / 2);
            let (count, pool) =
                subjects.entry(Arc::clone(id)).or_insert_with(|| (0, Pool { used: Arc::default(), max }));
            if *count >= self.max_subject_requests {
                let remark =
                    format!("the subject has {count} open requests; close one, or raise maxSubjectConnections");
                return Err(Refusal::new(Code::FLOW_CONTROL, remark));
            }
            *count += 1;
            share.base.pools[1] = Some(pool.clone());
            share.subject = Some((Arc::clone(id), Rc::clone(&self.subjects)));
        }
        let full =
            || Refusal::new(Code::FLOW_CONTROL, "the open requests have reached their memory limit; retry later");
        share.base.resize(REQUEST_BYTES).then_some(share).ok_or_else(full)
    }
}

impl Share {
    pub(super) fn charge(&self, bytes: usize) -> Option<Charge> {
        let mut charge = Charge { pools: self.base.pools.clone(), bytes: 0 };
        charge.resize(bytes).then_some(charge)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let Some((id, subjects)) = &self.subject else { return };
        let mut subjects = subjects.borrow_mut();
        match subjects.get_mut(id) {
            Some((count @ 2.., _)) => *count -= 1,
            _ => drop(subjects.remove(id)),
        }
    }
}

impl skylark_http::Charge for Charge {
    fn resize(&mut self, bytes: usize) -> bool {
        let after = |pool: &Pool| pool.used.load(Relaxed) - self.bytes + bytes;
        let fits = self.pools.iter().flatten().all(|pool| after(pool) <= pool.max);
        if fits {
            self.pools.iter().flatten().for_each(|pool| pool.used.store(after(pool), Relaxed));
            self.bytes = bytes;
        }
        fits
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        // Shrinking never fails.
        let _ = self.resize(0);
    }
}
