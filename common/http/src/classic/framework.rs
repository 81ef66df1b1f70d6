use mesos_api::v1::FrameworkInfo;
use mesos_api::v1::framework_info::capability::Type;

use crate::json::Object;

/// Writes the framework fields common to the master and the agent. The caller writes the ID.
pub fn framework_info(object: &mut Object<'_>, info: &FrameworkInfo) {
    object.field("name", &info.name);
    object.field("user", &info.user);
    object.serialize("failover_timeout", &info.failover_timeout());
    object.serialize("checkpoint", &info.checkpoint());
    object.field("hostname", info.hostname());
    object.optional("principal", info.principal.as_ref());
    if info.capabilities.iter().any(|capability| capability.r#type() == Type::MultiRole) {
        object.serialize("roles", &info.roles);
    } else {
        #[allow(deprecated)] // Frameworks without MULTI_ROLE use this field.
        object.field("role", info.role());
    }
}
