//! The count that the readings of one check ask for.

use orch_model::scaling::{StepLimits, Strategy, ThresholdAction};

use crate::readings::Reading;

/// The count before the bounds of the policy; `count` itself for no change. `readings` are oldest first.
pub(crate) fn recommend(strategy: Strategy, readings: &[Reading], count: u32, default_tolerance: f64) -> u32 {
    match (strategy, readings.last()) {
        (Strategy::FixedValue(value), _) => value,
        (Strategy::TargetValue { .. } | Strategy::PassThrough(_), None) => count,
        (Strategy::TargetValue { target, tolerance, limits }, Some(newest)) => {
            limited(for_target(newest, target, tolerance.unwrap_or(default_tolerance), count), count, limits)
        }
        (Strategy::PassThrough(limits), Some(newest)) => limited(round_up(newest.value.trunc()), count, limits),
        (Strategy::Threshold { lower, upper, action, trigger }, _) => {
            let within = readings.iter().filter(|reading| (lower..upper).contains(&reading.value)).count();
            match action {
                _ if within < trigger => count,
                ThresholdAction::Delta(delta) => round_up(f64::from(count) + delta.trunc()),
                ThresholdAction::Percentage(percent) => round_up(f64::from(count) * (1.0 + percent / 100.0)),
                ThresholdAction::Value(value) => value,
            }
        }
    }
}

/// Instances without a reading count as idle for an increase, unless their checks fail, and as fully used for a decrease.
fn for_target(reading: &Reading, target: f64, tolerance: f64, count: u32) -> u32 {
    let factor = if target == 0.0 { reading.value } else { reading.value / target };
    if count == 0 {
        return round_up(factor);
    }
    let needed = if factor > 1.0 {
        // Overload is a common cause of failing checks.
        factor * f64::from((reading.instances + reading.failing).max(1))
    } else {
        factor * f64::from(reading.instances.max(1)) + f64::from(reading.missing)
    };
    let is_within = |ratio: f64| (ratio - 1.0).abs() <= tolerance;
    if is_within(needed / f64::from(count)) {
        count
    } else if factor > 1.0 {
        round_up(needed).max(count)
    } else {
        round_up(needed).min(count)
    }
}

fn limited(wanted: u32, count: u32, StepLimits { up, down }: StepLimits) -> u32 {
    wanted.clamp(count.saturating_sub(down.unwrap_or(u32::MAX)), count.saturating_add(up.unwrap_or(u32::MAX)))
}

/// Errors of floating point must not add an instance: 10 × 1.1 is 11.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
pub(crate) fn round_up(count: f64) -> u32 {
    (count - 1e-9).ceil() as u32
}
