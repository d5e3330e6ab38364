//! Turns `-b` and `-c` into the brokers of an operation, and the operation's failures into mqadmin's result.
//!
//! As with Apache's mqadmin, a broker that is down does not fail a command. It gets the change from the catalog, or else
//! causes a warning.

use skylark_core::ordered::OrdSet;

use crate::operator::{Broker, Cluster};
use crate::{Invocation, Result};

pub(super) struct Selection<'a> {
    cmd: &'a Invocation,
    pub cluster: Cluster,
    /// The selected brokers that have no master.
    absent: OrdSet<String>,
    /// Whether the operation changes the absent brokers through the catalog.
    uses_catalog: bool,
}

impl<'a> Selection<'a> {
    /// Finds the selected brokers. `may_use_catalog` is false for a change that the catalog cannot record.
    pub(super) async fn find(cmd: &'a Invocation, may_use_catalog: bool) -> Result<Self> {
        let (masters, absent) = cmd.masters_and_absent().await?;
        if may_use_catalog
            && !absent.is_empty()
            && let Ok(cluster) = Cluster::discover(cmd.without_notes(), &[], None).await
            && cluster.catalog().await.is_some_and(|view| view.owner_address().is_ok())
            && cluster.failures().is_empty()
        {
            return Ok(Self { cmd, cluster, absent, uses_catalog: true });
        }
        let brokers = masters.into_iter().map(|(name, address)| Broker { name, address }).collect();
        Ok(Self { cmd, cluster: Cluster::with_brokers(cmd.without_notes(), brokers), absent, uses_catalog: false })
    }

    /// Passes on the operation's warnings, and returns the first error that is not about an absent broker.
    pub(super) fn check(&self) -> Result<()> {
        self.cmd.notes.borrow_mut().extend(self.cluster.take_notes());
        let failure = self.cluster.failures().into_iter().find(|failure| !self.absent.contains(&failure.server));
        failure.map_or(Ok(()), |failure| Err(failure.error))
    }

    /// Like [`Self::check`], and warns about the brokers that have missed the change. Returns the number of masters.
    pub(super) fn finish(self) -> Result<usize> {
        self.check()?;
        let failures = self.cluster.failures();
        for name in
            self.absent.iter().filter(|name| !self.uses_catalog || failures.iter().any(|it| it.server == **name))
        {
            self.cmd.note(format!(
                "warning: broker {name} is down and misses the change; repeat the command when it is back"
            ));
        }
        Ok(self.cluster.brokers().len())
    }
}
