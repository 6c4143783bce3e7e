//! Connects compiled code with the interfaces that it may import, and finds its entry point.

use std::sync::Arc;

use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, InstancePre, Module};
use wasmtime_wasi::p3::bindings::sockets::ip_name_lookup as p3_lookup;
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsView};
use wasmtime_wasi::{p2, p3};
use wasmtime_wasi_http::p2::bindings::ProxyPre;
use wasmtime_wasi_http::p3::bindings::ServicePre;

use super::code::CompiledCode;
use super::grants::{ComponentState, ModuleState};
use super::sockets::NameLookup;
use super::{keyvalue, settings};
use crate::plan::CodePlan;

/// The packages of WASI 0.2 and 0.3 that the engine has.
const PACKAGES: [&str; 7] = ["cli", "clocks", "filesystem", "http", "io", "random", "sockets"];

pub(super) enum Linked {
    Program(Program),
    Server(Handler),
}

/// Code that runs once.
pub(super) enum Program {
    /// WASI preview 1.
    Module(InstancePre<ModuleState>),
    Wasi2(p2::bindings::CommandPre<ComponentState>),
    Wasi3(p3::bindings::CommandPre<ComponentState>),
}

/// Code that answers HTTP requests.
pub(super) enum Handler {
    Wasi2(ProxyPre<ComponentState>),
    Wasi3(ServicePre<ComponentState>),
}

impl Handler {
    pub(super) fn engine(&self) -> &Engine {
        match self {
            Self::Wasi2(pre) => pre.engine(),
            Self::Wasi3(pre) => pre.engine(),
        }
    }
}

/// The error tells the user what the code has or lacks.
pub(super) fn link(code: &CompiledCode, plan: &CodePlan) -> Result<Linked, String> {
    let is_server = plan.requests.is_some();
    let component = match code {
        CompiledCode::Module(_) if is_server => {
            return Err("port is set, but the module is not a component that exports wasi:http/incoming-handler".into());
        }
        CompiledCode::Module(module) => return link_module(module).map(Linked::Program),
        CompiledCode::Component(component) => component,
    };
    let kind = component.component_type();
    let imports: Vec<&str> = kind.imports(component.engine()).map(|(name, _)| name).collect();
    let exports: Vec<&str> = kind.exports(component.engine()).map(|(name, _)| name).collect();
    let linker = component_linker(component, &imports).map_err(|error| format!("cannot set up WASI: {error:#}"))?;
    let pre = linker.instantiate_pre(component).map_err(|error| link_error(&imports, &error))?;

    let exports_wasi3 = |interface: &str| exports.iter().any(|name| name.starts_with(&format!("{interface}@0.3.")));
    let linked = if is_server && exports_wasi3("wasi:http/handler") {
        ServicePre::new(pre).map(|pre| Linked::Server(Handler::Wasi3(pre)))
    } else if is_server {
        ProxyPre::new(pre).map(|pre| Linked::Server(Handler::Wasi2(pre)))
    } else if exports_wasi3("wasi:cli/run") {
        p3::bindings::CommandPre::new(pre).map(|pre| Linked::Program(Program::Wasi3(pre)))
    } else {
        p2::bindings::CommandPre::new(pre).map(|pre| Linked::Program(Program::Wasi2(pre)))
    };
    linked.map_err(|error| {
        let lacks = if is_server {
            "wasi:http/incoming-handler of WASI 0.2 or wasi:http/handler of 0.3, which port requires"
        } else {
            "wasi:cli/run; to serve HTTP requests, set port"
        };
        let has = if exports.is_empty() { "nothing".to_owned() } else { exports.join(", ") };
        format!("the component exports no {lacks}. It exports {has}: {error:#}")
    })
}

fn link_module(module: &Module) -> Result<Program, String> {
    let mut linker = wasmtime::Linker::new(module.engine());
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |state: &mut ModuleState| &mut state.wasi)
        .map_err(|error| format!("cannot set up WASI: {error:#}"))?;
    let pre = linker.instantiate_pre(module).map_err(|error| {
        // The engine's error has only the first.
        let foreign = module.imports().filter(|import| import.module() != "wasi_snapshot_preview1");
        let foreign: Vec<String> = foreign.map(|import| format!("{}.{}", import.module(), import.name())).collect();
        if foreign.is_empty() {
            return format!("cannot link the module: {error:#}");
        }
        let foreign = foreign.join(", ");
        format!("the module has unknown imports: {foreign}; supported is WASI preview 1 (wasi_snapshot_preview1)")
    })?;
    if module.get_export("_start").is_none() {
        return Err("the module exports no _start: it is not a WASI command module".to_owned());
    }
    Ok(Program::Module(pre))
}

fn component_linker(component: &Component, imports: &[&str]) -> wasmtime::Result<Linker<ComponentState>> {
    let mut linker = Linker::new(component.engine());
    linker.allow_shadowing(true);
    p2::add_to_linker_async(&mut linker)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker)?;
    p2::bindings::sockets::ip_name_lookup::add_to_linker::<_, NameLookup>(&mut linker, ComponentState::lookup)?;
    settings::add_to_linker(&mut linker, |state| Arc::clone(&state.settings))?;
    keyvalue::add_to_linker(&mut linker)?;
    // Most components are spared the time and the memory.
    if imports.iter().any(|name| name.contains("@0.3.")) {
        p3::add_to_linker(&mut linker)?;
        wasmtime_wasi_http::p3::add_to_linker(&mut linker)?;
        replace_wasi3_lookup(&mut linker)?;
    }
    Ok(linker)
}

/// As [`NameLookup`] does for WASI 0.2.
fn replace_wasi3_lookup(linker: &mut Linker<ComponentState>) -> wasmtime::Result<()> {
    let mut interface = linker.instance("wasi:sockets/ip-name-lookup@0.3.0")?;
    interface.func_wrap_concurrent("resolve-addresses", |accessor, (name,): (String,)| {
        Box::pin(async move {
            if !accessor.with(|mut store| store.get().network.allows_lookup(&name)) {
                return Ok((Err(p3_lookup::ErrorCode::AccessDenied),));
            }
            let accessor = accessor.with_getter::<WasiSockets>(ComponentState::sockets);
            Ok((p3_lookup::HostWithStore::resolve_addresses(&accessor, name).await?,))
        })
    })
}

/// Names all unknown imports: the engine's error has only the first.
fn link_error(imports: &[&str], error: &wasmtime::Error) -> String {
    let unknown: Vec<&str> = imports.iter().copied().filter(|name| !is_known(name)).collect();
    if unknown.is_empty() {
        return format!("cannot link the component: {error:#}");
    }
    format!(
        "the component has unknown imports: {}; supported are WASI 0.2 and 0.3 without their release candidates, {} and \
         wasi:keyvalue@{}",
        unknown.join(", "),
        settings::INTERFACES[0],
        keyvalue::VERSION
    )
}

fn is_known(import: &str) -> bool {
    let parts = import.strip_prefix("wasi:").and_then(|rest| rest.split_once('/')).zip(import.split_once('@'));
    let Some(((package, _), (_, version))) = parts else { return false };
    match package {
        "config" => settings::INTERFACES.contains(&import),
        "keyvalue" => version == keyvalue::VERSION,
        _ => PACKAGES.contains(&package) && !version.contains('-'),
    }
}
