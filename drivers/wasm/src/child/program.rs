//! Runs programs: WASI commands that run once, as opposed to servers.

use std::sync::Arc;

use wasmtime::Store;
use wasmtime_wasi::I32Exit;

use super::clock::{Deadline, EpochTicker};
use super::grants::Grants;
use super::ledger::Phase;
use super::link::Program;
use super::outcome::Outcome;
use crate::config::Timeout;

/// Runs the program until it exits.
pub(super) fn run(program: Program, grants: &Grants, timeout: Option<Timeout>) -> Outcome {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return Outcome::of(&error.into()),
    };
    let outcome = match runtime.block_on(start(program, grants, timeout)) {
        Ok(()) => Outcome::exited(0),
        Err(error) => Outcome::of(&error),
    };
    // Does not wait for blocking operations in other threads.
    runtime.shutdown_background();
    outcome
}

async fn start(program: Program, grants: &Grants, timeout: Option<Timeout>) -> wasmtime::Result<()> {
    let memory = grants.memory.open(Phase::Handling);
    let failed = |()| wasmtime::Error::from(I32Exit(1));
    match program {
        Program::Module(pre) => {
            let store = grants.module_store(pre.module().engine(), memory)?;
            let main = async |store: &mut Store<_>| {
                let instance = pre.instantiate_async(&mut *store).await?;
                instance.get_typed_func::<(), ()>(&mut *store, "_start")?.call_async(store, ()).await
            };
            within_limits(store, grants, timeout, main).await
        }
        Program::Wasi2(pre) => {
            let main = async |store: &mut Store<_>| {
                let command = pre.instantiate_async(&mut *store).await?;
                command.wasi_cli_run().call_run(store).await?.map_err(failed)
            };
            within_limits(grants.component_store(pre.engine(), memory), grants, timeout, main).await
        }
        Program::Wasi3(pre) => {
            let main = async |store: &mut Store<_>| {
                let command = pre.instantiate_async(&mut *store).await?;
                store.run_concurrent(async |store| command.wasi_cli_run().call_run(store).await).await??.map_err(failed)
            };
            within_limits(grants.component_store(pre.engine(), memory), grants, timeout, main).await
        }
    }
}

async fn within_limits<T: 'static>(
    mut store: Store<T>,
    grants: &Grants,
    timeout: Option<Timeout>,
    main: impl AsyncFnOnce(&mut Store<T>) -> wasmtime::Result<()>,
) -> wasmtime::Result<()> {
    grants.refuel(&mut store)?;
    let Some(timeout) = timeout else {
        // Precompiled code checks the epoch all the same. It never advances.
        store.set_epoch_deadline(1);
        return main(&mut store).await;
    };
    let deadline = Arc::new(Deadline::new(timeout));
    let _ticking = EpochTicker::start().map_err(wasmtime::Error::msg)?.watch(&mut store, Arc::clone(&deadline));
    tokio::select! {
        biased;
        result = main(&mut store) => result,
        timed_out = deadline.passed() => Err(timed_out.into()),
    }
}
