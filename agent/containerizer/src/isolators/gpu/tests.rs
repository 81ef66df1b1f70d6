//! Tests GPU assignment with a fake driver that has three GPUs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use mesos_api::v1::container_info::MesosInfo;
use mesos_api::v1::{ContainerInfo, value};

use super::fault::Fault;
use super::files::DriverFiles;
use super::nodes::Node;
use super::*;

fn node(name: &str, number: Device) -> Node {
    let path = PathBuf::from(format!("/dev/nvidia{name}"));
    Node { on_host: path.clone(), in_container: path, number }
}

fn driver() -> Driver {
    let gpu = |(index, minor): (u32, u32)| Gpu {
        index,
        minor,
        cuda_id: format!("GPU-{minor}"),
        model: None,
        memory_mib: Some(16_000),
        nodes: vec![node(&minor.to_string(), (MAJOR, minor))],
    };
    Driver {
        // `nvidia-smi` sorts by PCI bus, not by minor number.
        gpus: (0..).zip([2, 0, 1]).map(gpu).collect(),
        controls: vec![node("ctl", (MAJOR, 255)), node("-uvm", (510, 0))],
        files: DriverFiles {
            libraries: [(CUDA.to_owned(), "/lib/libcuda.so.1".into())].into(),
            ..Default::default()
        },
        faults: Vec::new(),
    }
}

fn isolator(devices: Arc<dyn Devices>) -> Gpus {
    Gpus::with_driver(&driver(), &Settings::default(), devices)
}

/// A fake devices cgroup.
#[derive(Default)]
struct FakeCgroups(Mutex<BTreeMap<ContainerId, BTreeSet<Device>>>);

impl Devices for FakeCgroups {
    fn allow(&self, container: &ContainerId, device: Device, is_allowed: bool) -> Result<(), IsolatorError> {
        let mut groups = self.0.lock().unwrap();
        let group = groups.entry(container.clone()).or_default();
        let changes = if is_allowed { group.insert(device) } else { group.remove(&device) };
        assert!(changes, "{device:?} was set to {is_allowed} before");
        Ok(())
    }

    fn allowed(&self, container: &ContainerId) -> Vec<Device> {
        self.0.lock().unwrap().get(container).into_iter().flatten().copied().collect()
    }
}

fn gpus(n: f64) -> Vec<Resource> {
    vec![Resource { name: "gpus".into(), scalar: Some(value::Scalar { value: n }), ..Default::default() }]
}

fn config(id: &str, n: f64) -> ContainerConfig {
    ContainerConfig {
        launched_for: None,
        is_leased: false,
        id: id.into(),
        command: Default::default(),
        container: None,
        environment: Default::default(),
        sandbox: PathBuf::new(),
        user: None,
        resources: gpus(n),
        limits: ResourceLimits::default(),
        rates: Default::default(),
        stdio: None,
        trusts_image_users: false,
        team_ids: None,
        is_from_queue: false,
        shared_gpu: None,
        is_trial: false,
        account: None,
        parent: None,
        image: None,
        volume_images: Vec::new(),
        is_checkpointed: false,
        recovered_pid: None,
        task: None,
    }
}

#[test]
fn containers_have_gpus_of_their_own_also_after_a_restart_of_the_agent() {
    let groups = Arc::<FakeCgroups>::default();
    let agent = || isolator(groups.clone());
    let has = |id: &str| -> Vec<u32> {
        let devices = groups.allowed(&id.into()).into_iter();
        devices.filter(|it| it.0 == MAJOR && it.1 != 255).map(|it| it.1).collect()
    };
    let mut first = agent();
    Arc::get_mut(&mut first.pool).unwrap().release_timeout = Duration::ZERO;
    assert_eq!(first.gpus(), Some(3));
    first.prepare(&config("a", 1.0)).unwrap();
    first.prepare(&config("b", 1.0)).unwrap();
    assert_eq!((has("a"), has("b")), (vec![0], vec![1]));
    assert_eq!(groups.allowed(&"a".into()), [(MAJOR, 0), (MAJOR, 255), (510, 0)]);
    let refusal = first.prepare(&config("c", 2.0)).err().unwrap();
    assert_eq!(
        (refusal.to_string().as_str(), refusal.source.to_string().as_str()),
        ("isolator `gpu/nvidia` could not give c 2 GPUs", "free GPUs: 1")
    );
    first.update(&"b".into(), &gpus(2.0), ResourceLimits::default()).unwrap();
    assert_eq!(has("b"), [1, 2]);
    drop(first);

    let second = agent();
    second.recover(&["b".into()]).unwrap();
    second.update(&"b".into(), &gpus(1.0), ResourceLimits::default()).unwrap();
    assert_eq!(has("b"), [2]);
    second.prepare(&config("d", 2.0)).unwrap();
    assert_eq!(has("d"), [0, 1]);
    second.cleanup(&"b".into()).unwrap();
    second.prepare(&config("e", 1.0)).unwrap();
    assert_eq!(has("e"), [2]);
}

#[test]
fn a_container_waits_for_the_gpus_of_one_that_is_being_destroyed() {
    let isolator = isolator(Arc::<FakeCgroups>::default());
    isolator.prepare(&config("old", 3.0)).unwrap();
    std::thread::scope(|scope| {
        let new = scope.spawn(|| isolator.prepare(&config("new", 3.0)).is_ok());
        // The control devices are allowed just before the wait.
        mesos_testkit::eventually(mesos_testkit::SOON, "it starts", || {
            isolator.devices.allowed(&"new".into()).len() >= isolator.pool.controls.len()
        });
        isolator.cleanup(&"old".into()).unwrap();
        assert!(new.join().unwrap());
    });
    assert_eq!(isolator.pool.n_held(&"new".into()), 3);
}

/// A command task with an image.
fn task_in_image(id: &str, n: f64) -> ContainerConfig {
    let container =
        ContainerInfo { mesos: Some(MesosInfo { image: Some(Default::default()) }), ..Default::default() };
    ContainerConfig { container: Some(container), task: Some(Arc::default()), ..config(id, n) }
}

fn targets(preparation: &Preparation) -> Vec<&str> {
    preparation.mounts.iter().map(|mount| mount.target.to_str().unwrap()).collect()
}

#[test]
fn an_image_gets_the_driver_if_its_container_has_a_gpu_or_may_gain_one() {
    let isolator = isolator(Arc::<FakeCgroups>::default());
    let devices = ["/dev/nvidia2", "/dev/nvidia0", "/dev/nvidia1", "/dev/nvidiactl", "/dev/nvidia-uvm"];
    let with_driver = [&["/usr/local/nvidia/lib64/libcuda.so.1"], &devices[..]].concat();
    let mut nested = task_in_image("nested", 0.0);
    nested.id.parent = Some(Box::new("with".into()));
    let executor = ContainerConfig { task: None, ..task_in_image("executor", 0.0) };
    for config in [task_in_image("with", 1.0), nested, executor] {
        let preparation = isolator.prepare(&config).unwrap();
        assert_eq!(targets(&preparation), with_driver, "{}", config.id);
        assert!(preparation.libraries.is_some() && preparation.mounts.iter().all(|mount| mount.read_only));
    }
    let without = isolator.prepare(&task_in_image("without", 0.0)).unwrap();
    assert_eq!(targets(&without), devices);
    assert_eq!(without.libraries, None);
}

#[test]
fn an_image_is_refused_a_gpu_on_a_machine_without_libcuda() {
    let driver = Driver { files: DriverFiles::default(), ..driver() };
    let isolator = Gpus::with_driver(&driver, &Settings::default(), Arc::<FakeCgroups>::default());
    let refusal = isolator.prepare(&task_in_image("a", 1.0)).unwrap_err();
    assert!(refusal.source.to_string().contains("has no libcuda.so.1"), "{refusal:?}");
}

#[test]
fn a_container_keeps_a_shared_node_while_it_has_any_gpu() {
    let modeset = node("-modeset", (MAJOR, 254));
    let mut driver = driver();
    for gpu in &mut driver.gpus {
        gpu.nodes.push(modeset.clone());
    }
    let isolator = Gpus::with_driver(&driver, &Settings::default(), Arc::<FakeCgroups>::default());
    for n in [0.0, 2.0, 1.0, 0.0] {
        isolator.update(&"a".into(), &gpus(n), ResourceLimits::default()).unwrap();
        assert_eq!(isolator.devices.allowed(&"a".into()).contains(&modeset.number), n > 0.0);
    }
}

#[test]
fn without_the_cgroup_cuda_is_told_its_gpus_also_after_a_restart_of_the_agent() {
    let directory = tempfile::tempdir().unwrap();
    let agent = || isolator(Arc::new(Records(directory.path().to_owned())));
    let visible = |agent: &Gpus, id, n| {
        agent.prepare(&config(id, n)).unwrap().environment["CUDA_VISIBLE_DEVICES"].clone()
    };
    let first = agent();
    assert_eq!(visible(&first, "a", 1.0), "GPU-0");
    assert_eq!(visible(&first, "b", 1.0), "GPU-1");
    assert_eq!(visible(&first, "none", 0.0), "");

    let second = agent();
    second.recover(&["b".into()]).unwrap();
    let in_image = second.prepare(&task_in_image("c", 1.0)).unwrap();
    assert_eq!(targets(&in_image)[1..], ["/dev/nvidia0", "/dev/nvidiactl", "/dev/nvidia-uvm"]);
    assert_eq!(visible(&second, "d", 1.0), "GPU-2");
    for id in ["b", "c", "d"] {
        second.cleanup(&id.into()).unwrap();
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

fn half_of(number: u32, id: &str) -> ContainerConfig {
    let sharers = mesos_api::gpus::Sharers::team_of("lab");
    ContainerConfig { shared_gpu: Some(mesos_api::gpus::SharedGpu { sharers, number }), ..config(id, 0.5) }
}

#[test]
fn sharers_get_one_gpu_and_are_told_their_share_also_after_a_restart_of_the_agent() {
    let directory = tempfile::tempdir().unwrap();
    let agent = || isolator(Arc::new(Records(directory.path().to_owned())));
    let first = agent();
    first.prepare(&config("whole", 1.0)).unwrap();
    let environment = first.prepare(&half_of(0, "a")).unwrap().environment;
    assert_eq!(environment["CUDA_VISIBLE_DEVICES"], "GPU-1");
    assert_eq!(environment["XLA_PYTHON_CLIENT_MEM_FRACTION"], "0.37500");

    let mut second = agent();
    Arc::get_mut(&mut second.pool).unwrap().release_timeout = Duration::ZERO;
    second.recover(&["a".into()]).unwrap();
    second.resume(&half_of(0, "a"));
    let visible =
        |config| second.prepare(&config).map(|prepared| prepared.environment["CUDA_VISIBLE_DEVICES"].clone());
    assert_eq!(visible(half_of(0, "b")).unwrap(), "GPU-1");
    assert_eq!(visible(half_of(1, "c")).unwrap(), "GPU-0");
    assert_eq!(visible(half_of(0, "d")).unwrap_err().what, "give d 0.5 of a GPU");
}

fn settings(devices: Option<&[u32]>, named: Option<usize>) -> Settings {
    Settings { devices: devices.map(Into::into), named }
}

#[test]
fn gpus_are_selected_by_nvidia_smi_index() {
    let minors = |devices, named| -> Vec<u32> {
        settings(devices, named).choose(&driver().gpus).unwrap().iter().map(|gpu| gpu.minor).collect()
    };
    assert_eq!(minors(None, None), [2, 0, 1]);
    assert_eq!(minors(Some(&[0, 2]), Some(2)), [2, 1]);
    assert_eq!(minors(Some(&[1]), None), [0]);
    assert_eq!(minors(None, Some(2)), [2, 0]);
    assert_eq!(minors(None, Some(0)), [0_u32; 0]);
    assert!(matches!(settings(Some(&[0]), Some(2)).validate(), Err(GpuError::CountMismatch { .. })));
    assert!(matches!(settings(Some(&[0, 0]), Some(2)).validate(), Err(GpuError::Duplicate(0))));
}

#[test]
fn a_problem_is_reported_unless_the_gpu_is_not_wanted_or_does_not_exist() {
    let with_mig = Driver { faults: vec![Fault::Mig(3)], ..driver() };
    let all = settings(None, None).availability_with(&with_mig);
    assert!(all.is_usable && all.problem.unwrap().contains("`nvidia-smi -i 3 -mig 0`"));
    let others = settings(Some(&[0, 1]), None).availability_with(&with_mig);
    assert_eq!(others, Availability { is_usable: true, problem: None });
    for too_many in [settings(Some(&[0, 3]), Some(2)), settings(None, Some(4))] {
        let availability = too_many.availability_with(&with_mig);
        assert!(!availability.is_usable && availability.problem.unwrap().contains("`nvidia-smi -L`"));
    }
    let no_hardware = settings(Some(&[0]), Some(1)).availability_with(&Driver::default());
    assert_eq!(no_hardware, Availability { is_usable: false, problem: None });
}
