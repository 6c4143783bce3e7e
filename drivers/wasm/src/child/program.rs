//! Links and runs programs: WASI commands that run once, as opposed to servers.

use wasmtime::component::{Component, Linker};
use wasmtime::{Module, Store};
use wasmtime_wasi::I32Exit;
use wasmtime_wasi::p1::WasiP1Ctx;
use wasmtime_wasi::p2::bindings::CommandPre;

use super::clock::{EpochTicker, TimedOut};
use super::grants::{self, ComponentState};
use super::link::{LinkInputs, LinkedProgram, link_error};
use super::memory::MemoryMeter;
use super::outcome::Outcome;
use super::status::failed;
use crate::plan::RunPlan;
use crate::run_dir::ChildStatus;

/// Store data of a module's instance.
struct ModuleState {
    wasi: WasiP1Ctx,
    memory: MemoryMeter,
}

/// Links a WASI preview 1 command.
pub(super) fn link_module(inputs: LinkInputs, module: &Module) -> Result<LinkedProgram, ChildStatus> {
    let LinkInputs { plan, engine, grants, listeners: _, faults: _ } = inputs;
    let mut linker = wasmtime::Linker::new(&engine);
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |state: &mut ModuleState| &mut state.wasi)
        .map_err(|error| failed(format!("cannot set up WASI: {error:#}")))?;
    let wasi = grants
        .context(plan.timeout.is_none())
        .map_err(|error| failed(format!("cannot set up WASI: {error:#}")))?
        .build_p1();
    let mut store = Store::new(&engine, ModuleState { wasi, memory: MemoryMeter::new(&grants.memory) });
    store.limiter(|state| &mut state.memory);
    let unknown = module.imports().filter(|import| linker.get_by_import(&mut store, import).is_none());
    let unknown: Vec<String> = unknown.map(|import| format!("{}.{}", import.module(), import.name())).collect();
    if !unknown.is_empty() {
        return Err(failed(format!(
            "the module has unknown imports: {}; supported is WASI preview 1 (wasi_snapshot_preview1)",
            unknown.join(", ")
        )));
    }
    let instance =
        linker.instantiate_pre(module).map_err(|error| failed(format!("cannot link the module: {error:#}")))?;
    if module.get_export("_start").is_none() {
        return Err(failed("the module exports no _start: it is not a WASI command module".to_owned()));
    }
    let ticker = prepare_store(&mut store, &plan)?;
    Ok(Box::new(move || {
        run(async move {
            let _guard = start_ticking(ticker.as_ref(), &mut store, &plan);
            with_timeout(&plan, async {
                let instance = instance.instantiate_async(&mut store).await?;
                let start = instance.get_typed_func::<(), ()>(&mut store, "_start")?;
                start.call_async(&mut store, ()).await
            })
            .await
        })
    }))
}

/// Links a component that exports `wasi:cli/run`.
pub(super) fn link_component(inputs: LinkInputs, component: &Component) -> Result<LinkedProgram, ChildStatus> {
    let LinkInputs { plan, engine, grants, listeners: _, faults: _ } = inputs;
    let mut linker = Linker::new(&engine);
    grants::add_to_linker(&mut linker).map_err(|error| failed(format!("cannot set up WASI: {error:#}")))?;
    let instance = linker.instantiate_pre(component).map_err(|error| failed(link_error(component, &error)))?;
    let command = CommandPre::new(instance).map_err(|error| {
        failed(format!("the component exports no wasi:cli/run; to serve HTTP requests, set port: {error:#}"))
    })?;
    let state =
        grants.state(plan.timeout.is_none()).map_err(|error| failed(format!("cannot set up WASI: {error:#}")))?;
    let mut store = Store::new(&engine, state);
    store.limiter(|state: &mut ComponentState| &mut state.memory);
    let ticker = prepare_store(&mut store, &plan)?;
    Ok(Box::new(move || {
        run(async move {
            let _guard = start_ticking(ticker.as_ref(), &mut store, &plan);
            with_timeout(&plan, async {
                let command = command.instantiate_async(&mut store).await?;
                let result = command.wasi_cli_run().call_run(&mut store).await?;
                result.map_err(|()| I32Exit(1).into())
            })
            .await
        })
    }))
}

/// Sets the fuel, and starts a ticker if the program has a timeout.
fn prepare_store<T>(store: &mut Store<T>, plan: &RunPlan) -> Result<Option<EpochTicker>, ChildStatus> {
    if let Some(fuel) = plan.fuel {
        store.set_fuel(fuel).map_err(|error| failed(format!("cannot set the fuel: {error:#}")))?;
    }
    let start = |_| {
        EpochTicker::start(store.engine()).map_err(|error| failed(format!("cannot start the epoch ticker: {error}")))
    };
    plan.timeout.map(start).transpose()
}

fn start_ticking<T: 'static>(
    ticker: Option<&EpochTicker>,
    store: &mut Store<T>,
    plan: &RunPlan,
) -> Option<super::clock::TickGuard> {
    Some(ticker?.watch(store, plan.timeout?))
}

/// Applies the timeout to a program that waits. A program that computes is interrupted by the ticker.
async fn with_timeout(plan: &RunPlan, program: impl Future<Output = wasmtime::Result<()>>) -> wasmtime::Result<()> {
    match plan.timeout {
        None => program.await,
        // Slightly later than the ticker, whose error has a backtrace.
        Some(limit) => match tokio::time::timeout(limit.saturating_add(super::clock::TICK * 2), program).await {
            Ok(result) => result,
            Err(_elapsed) => Err(TimedOut { limit }.into()),
        },
    }
}

fn run(program: impl Future<Output = wasmtime::Result<()>>) -> Outcome {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Outcome::of(&error.into()),
    };
    let outcome = match runtime.block_on(program) {
        Ok(()) => Outcome::exited(0),
        Err(error) => Outcome::of(&error),
    };
    // Does not wait for blocking operations in other threads.
    runtime.shutdown_background();
    outcome
}
