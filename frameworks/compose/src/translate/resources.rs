//! CPUs, memory and GPUs. As under Docker, a service has no limit unless it sets one.

use mesos_api::gpus::{GpuAmount, GpuShare};
use mesos_api::resources::Scalar;
use mesos_services_api::spec::{Limit, Limits, Resources, ServiceSpec};

use super::{Service, units};
use crate::diagnostic::Result;
use crate::node::Node;

/// The default reservations. They are small, so that a stack of twenty services fits on a laptop.
const CPUS: f64 = 0.1;
const MEGABYTES: f64 = 128.0;

/// Divides one GPU among the instances that ask for one, because under Docker they would all get the same. They still get one each
/// where enough are free. A single instance gets a whole GPU.
pub(super) fn divide_gpu<'a>(services: impl Iterator<Item = &'a mut ServiceSpec>) {
    let mut sharers = Vec::new();
    for spec in services {
        let is_candidate = std::mem::take(&mut spec.template.resources.shares_gpu_in_stack);
        if is_candidate && !spec.template.has_persistent_volumes() {
            sharers.push(spec);
        }
    }
    let n_instances =
        |spec: &ServiceSpec| if spec.mode.is_global() { 1 } else { spec.instances.max(1) as u64 };
    let n_sharers: u64 = sharers.iter().map(|spec| n_instances(spec)).sum();
    if n_sharers < 2 {
        return;
    }
    let share = GpuShare::Fraction(Scalar::from_thousandths((1000 / n_sharers).max(1)));
    for spec in sharers {
        spec.template.resources.gpus = GpuAmount::Share(share);
        spec.template.resources.shares_gpu_in_stack = true;
    }
}

impl Service<'_> {
    pub(super) fn resources(&mut self) -> Result<()> {
        let (cpus, cpu_limit) = self.bounds(
            "cpus",
            CPUS,
            self.amount(&["deploy.resources.reservations.cpus"], units::cpus)?,
            self.amount(&["deploy.resources.limits.cpus", "cpus"], units::cpus)?,
        )?;
        let (mem, mem_limit) = self.bounds(
            "mem",
            MEGABYTES,
            self.amount(&["deploy.resources.reservations.memory", "mem_reservation"], units::megabytes)?,
            self.amount(&["deploy.resources.limits.memory", "mem_limit"], units::megabytes)?,
        )?;
        let reserved =
            u32::try_from(self.gpus()?).map_err(|_| self.node.diagnostic("reserves too many GPUs"))?;
        let expected = "a number of GPUs, a fraction of one, or an amount of its memory such as 4G";
        let explicit =
            self.node.optional("x-mesos.gpus", |node| node.parse(expected, |text| text.parse().ok()))?;
        self.spec.template.resources = Resources {
            cpus,
            mem,
            disk: 0.0,
            gpus: explicit.unwrap_or(GpuAmount::Whole(reserved)),
            // Until `divide_gpu` has seen the other services.
            shares_gpu_in_stack: explicit.is_none() && reserved == 1,
        };
        self.spec.template.limits =
            Limits { cpus: Some(cpu_limit), mem: Some(mem_limit), ..Limits::default() };
        Ok(())
    }

    /// Returns the reservation and the limit of one resource.
    fn bounds(
        &self,
        name: &str,
        default: f64,
        reservation: Option<f64>,
        limit: Option<f64>,
    ) -> Result<(f64, Limit)> {
        if limit.is_some() && reservation > limit {
            return Err(self.node.diagnostic(format!("the reservation of {name} is greater than its limit")));
        }
        Ok((
            reservation.unwrap_or(default.min(limit.unwrap_or(default))),
            limit.map_or(Limit::Unlimited, Limit::Amount),
        ))
    }

    /// Reads an amount that each of `keys` can set. 0 counts as unset.
    fn amount(&self, keys: &[&str], parse: fn(&Node) -> Result<f64>) -> Result<Option<f64>> {
        let mut amount = None;
        for node in keys.iter().filter_map(|key| self.node.get(key)) {
            let value = parse(node)?;
            if value > 0.0 && amount.replace(value).is_some_and(|first| first != value) {
                return Err(node.diagnostic(format!("differs from `{}`; remove one of them", keys[0])));
            }
        }
        Ok(amount)
    }

    fn gpus(&self) -> Result<u64> {
        let mut total = 0;
        for device in self.node.list("deploy.resources.reservations.devices") {
            let is_nvidia = device.peek("driver").is_some_and(|it| it.text() == Ok("nvidia"));
            if !is_nvidia && !device.list("capabilities").iter().any(|it| it.text() == Ok("gpu")) {
                return Err(device.diagnostic("only GPUs can be reserved, with `capabilities: [gpu]`"));
            }
            total += self.gpu_count(device)?;
        }
        for device in self.node.list("gpus") {
            total += self.gpu_count(device)?;
        }
        for resource in self.node.list("deploy.resources.reservations.generic_resources") {
            let spec = resource.required("discrete_resource_spec")?;
            spec.required("kind")?
                .parse("`gpu`", |kind| kind.to_lowercase().ends_with("gpu").then_some(()))?;
            total += u64::from(spec.required("value")?.count()?);
        }
        if total > 0 {
            self.node.accept("runtime", &["nvidia"]);
        }
        Ok(total)
    }

    fn gpu_count(&self, device: &Node) -> Result<u64> {
        device.accept("driver", &["nvidia"]);
        // A container with GPUs gets all of the driver's libraries.
        device.get("capabilities");
        let count = if device.is_map() { device.get("count") } else { Some(device) };
        if let Some(count) = count.filter(|it| !matches!(it.text(), Ok("all" | "-1"))) {
            return Ok(count.count()?.into());
        }
        let count = device.list("device_ids").len().max(1);
        self.warn(
            device,
            format!("the cluster chooses the GPUs, and reserves {count}; set `count` to a number"),
        );
        Ok(count as u64)
    }
}
