//! Workers: pop consumers with leases and safe defaults, for background jobs.

use std::sync::Arc;
use std::time::Duration;

use skylark_client_core::{ClientError, Handling, Message};

use crate::{Cancellation, Consumer, ConsumerBuilder, Delivery, HandlerError, HandlerFailure, RunOptions};

/// The options of a [`Worker`], from [`Client::worker`](crate::Client::worker).
#[derive(Clone, Debug)]
#[must_use = "a worker runs no jobs until start() is called"]
pub struct WorkerBuilder {
    consumer: ConsumerBuilder,
    run: RunOptions,
}

impl WorkerBuilder {
    pub(crate) fn new(mut consumer: ConsumerBuilder) -> Self {
        consumer.handling = Handling { concurrency: 1, lease: Some(Handling::DEFAULT_LEASE_MS), ..Handling::default() };
        Self { consumer, run: RunOptions::default() }
    }

    /// Sets the number of jobs that run at the same time, from 1 to 10,000. Defaults to 1.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.consumer.handling.concurrency = jobs;
        Self { run: self.run.concurrency(jobs), ..self }
    }

    /// Sets how often a job runs again after it fails or crashes its worker. Defaults to the group's setting, which is
    /// 16 unless an administrator has changed it.
    pub fn retries(self, times: u32) -> Self {
        Self { consumer: self.consumer.retries(times), ..self }
    }

    /// Runs only the jobs with one of the tags in an expression such as `"a || b"`. The others wait for a worker of the
    /// group that matches them.
    pub fn tags(self, expression: &str) -> Self {
        Self { consumer: self.consumer.tags(expression), ..self }
    }

    /// Runs only the jobs whose properties satisfy an SQL92 expression. See [`Self::tags`].
    pub fn sql(self, condition: &str) -> Self {
        Self { consumer: self.consumer.sql(condition), ..self }
    }

    /// Sets the delay after a failed attempt. Attempts are counted from 1. By default, the delay grows from 10 seconds to
    /// 2 hours.
    pub fn backoff(mut self, delay: impl Fn(u32, &HandlerFailure) -> Duration + Send + Sync + 'static) -> Self {
        self.run.backoff = Some(Arc::new(delay));
        self
    }

    /// Sets the time for which a connected worker keeps its jobs while it does not respond, from 1 second to 24 hours.
    /// Defaults to 10 minutes.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.consumer.handling.lease = Some(u64::try_from(lease.as_millis()).unwrap_or(u64::MAX));
        self
    }

    /// See [`RunOptions::time_limit`].
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { run: self.run.time_limit(limit), ..self }
    }

    /// See [`RunOptions::on_failure`].
    pub fn on_failure(self, callback: impl Fn(&Message, &HandlerFailure) + Send + Sync + 'static) -> Self {
        Self { run: self.run.on_failure(callback), ..self }
    }

    /// Starts calling `handler` for each job, as [`Consumer::run_with`] does.
    ///
    /// # Errors
    /// [`ErrorKind::Usage`](crate::ErrorKind::Usage) if a name or an option is invalid, or if the client already consumes
    /// the topic in this group.
    pub fn start<F, Fut>(self, handler: F) -> Result<Worker, ClientError>
    where
        F: Fn(Delivery, Cancellation) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), HandlerError>> + Send + 'static,
    {
        self.run.check()?;
        let consumer = Arc::new(self.consumer.start()?);
        let running = Arc::clone(&consumer);
        consumer.handle.shared.runtime.spawn(async move { running.run_with(self.run, handler).await });
        Ok(Worker(consumer))
    }
}

/// Runs the jobs of one topic until it or its client is closed. Dropping this handle does not stop it.
#[derive(Debug)]
pub struct Worker(Arc<Consumer>);

impl Worker {
    /// See [`Consumer::trouble`].
    pub fn trouble(&self) -> Option<ClientError> {
        self.0.trouble()
    }

    /// Takes no new jobs, returns the unstarted ones, and waits for the running ones.
    pub async fn close(self) {
        self.close_within(Duration::MAX).await;
    }

    /// Like [`Self::close`], but cancels and returns the jobs that still run after `timeout`.
    pub async fn close_within(self, timeout: Duration) {
        crate::shutdown::close_consumer(&self.0.handle.shared, self.0.id, timeout).await;
    }
}
