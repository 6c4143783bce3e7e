//! Devices of a node, such as GPUs, and the values of their attributes.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Vendor, type and name of a device model, written `nvidia/gpu/Tesla T4`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceModel {
    pub vendor: String,
    pub r#type: String,
    pub name: String,
}

/// A text is not the name of a device model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a device model: write vendor/type/model, such as \"nvidia/gpu/Tesla T4\"")]
pub struct InvalidDeviceModel(String);

impl FromStr for DeviceModel {
    type Err = InvalidDeviceModel;

    fn from_str(text: &str) -> Result<Self, InvalidDeviceModel> {
        let parts: Vec<_> = text.split('/').map(str::trim).collect();
        match parts[..] {
            [vendor, r#type, name] if parts.iter().all(|part| !part.is_empty()) => {
                Ok(Self { vendor: vendor.to_owned(), r#type: r#type.to_owned(), name: name.to_owned() })
            }
            _ => Err(InvalidDeviceModel(text.to_owned())),
        }
    }
}

impl fmt::Display for DeviceModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.vendor, self.r#type, self.name)
    }
}

/// The devices of one model on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceGroup {
    pub model: DeviceModel,
    /// Attributes, with their units: `memory` = `11441 MiB`. [`DeviceValue::parse`] reads them.
    pub attributes: BTreeMap<String, String>,
    pub instances: Vec<DeviceInstance>,
}

/// One device of a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceInstance {
    /// Unique among the devices of its model on the node.
    pub id: String,
    pub healthy: bool,
    /// Explanation of `healthy`; may be empty.
    pub health_description: String,
    /// Address on the PCI bus; may be empty.
    pub pci_bus_id: String,
}

/// The value of a device's attribute, or the literal that a job compares it with.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum DeviceValue<'a> {
    Bool(bool),
    Int(i64, Option<DeviceUnit>),
    Float(f64, Option<DeviceUnit>),
    Text(&'a str),
}

impl<'a> DeviceValue<'a> {
    /// Reads `true`, `false`, or a number with an optional unit. Everything else is text.
    pub fn parse(text: &'a str) -> Self {
        let text = text.trim();
        match text {
            "true" => return Self::Bool(true),
            "false" => return Self::Bool(false),
            _ => {}
        }
        let end = text.find(|c: char| !c.is_ascii_digit() && c != '.' && c != '-').unwrap_or(text.len());
        let (number, unit) = text.split_at(end);
        let unit = match unit.trim() {
            "" => None,
            name => match DeviceUnit::find(name) {
                Some(unit) => Some(unit),
                None => return Self::Text(text),
            },
        };
        if let Ok(number) = number.parse() {
            return Self::Int(number, unit);
        }
        number.parse().map_or(Self::Text(text), |number| Self::Float(number, unit))
    }

    /// Compares two values; `None` if they are of different kinds, such as a size and a frequency.
    pub fn compare(self, other: Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Bool(own), Self::Bool(other)) => Some(own.cmp(&other)),
            (Self::Text(own), Self::Text(other)) => Some(own.cmp(other)),
            (Self::Int(own, unit), Self::Int(other, same)) if unit == same => Some(own.cmp(&other)),
            _ => {
                let (own, dimension) = self.amount()?;
                let (other, same) = other.amount()?;
                if dimension == same { own.partial_cmp(&other) } else { None }
            }
        }
    }

    /// The number in the base unit of its dimension.
    fn amount(self) -> Option<(f64, Option<Dimension>)> {
        let (number, unit) = match self {
            Self::Int(number, unit) => (number as f64, unit),
            Self::Float(number, unit) => (number, unit),
            Self::Bool(_) | Self::Text(_) => return None,
        };
        Some(unit.map_or((number, None), |unit| (number * unit.factor, Some(unit.dimension))))
    }
}

/// A unit of a device's attribute.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct DeviceUnit {
    name: &'static str,
    dimension: Dimension,
    /// Size in the base unit of the dimension.
    factor: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dimension {
    Bytes,
    BytesPerSecond,
    Hertz,
    Watts,
}

impl DeviceUnit {
    const ALL: [Self; 33] = [
        Self::new("kB", Dimension::Bytes, 1e3),
        Self::new("MB", Dimension::Bytes, 1e6),
        Self::new("GB", Dimension::Bytes, 1e9),
        Self::new("TB", Dimension::Bytes, 1e12),
        Self::new("PB", Dimension::Bytes, 1e15),
        Self::new("EB", Dimension::Bytes, 1e18),
        Self::new("KiB", Dimension::Bytes, 1_024.0),
        Self::new("MiB", Dimension::Bytes, 1_048_576.0),
        Self::new("GiB", Dimension::Bytes, 1_073_741_824.0),
        Self::new("TiB", Dimension::Bytes, 1_099_511_627_776.0),
        Self::new("PiB", Dimension::Bytes, 1_125_899_906_842_624.0),
        Self::new("EiB", Dimension::Bytes, 1_152_921_504_606_846_976.0),
        Self::new("kB/s", Dimension::BytesPerSecond, 1e3),
        Self::new("MB/s", Dimension::BytesPerSecond, 1e6),
        Self::new("GB/s", Dimension::BytesPerSecond, 1e9),
        Self::new("TB/s", Dimension::BytesPerSecond, 1e12),
        Self::new("PB/s", Dimension::BytesPerSecond, 1e15),
        Self::new("EB/s", Dimension::BytesPerSecond, 1e18),
        Self::new("KiB/s", Dimension::BytesPerSecond, 1_024.0),
        Self::new("MiB/s", Dimension::BytesPerSecond, 1_048_576.0),
        Self::new("GiB/s", Dimension::BytesPerSecond, 1_073_741_824.0),
        Self::new("TiB/s", Dimension::BytesPerSecond, 1_099_511_627_776.0),
        Self::new("PiB/s", Dimension::BytesPerSecond, 1_125_899_906_842_624.0),
        Self::new("EiB/s", Dimension::BytesPerSecond, 1_152_921_504_606_846_976.0),
        Self::new("Hz", Dimension::Hertz, 1.0),
        Self::new("kHz", Dimension::Hertz, 1e3),
        Self::new("MHz", Dimension::Hertz, 1e6),
        Self::new("GHz", Dimension::Hertz, 1e9),
        Self::new("mW", Dimension::Watts, 1e-3),
        Self::new("W", Dimension::Watts, 1.0),
        Self::new("kW", Dimension::Watts, 1e3),
        Self::new("MW", Dimension::Watts, 1e6),
        Self::new("GW", Dimension::Watts, 1e9),
    ];

    const fn new(name: &'static str, dimension: Dimension, factor: f64) -> Self {
        Self { name, dimension, factor }
    }

    fn find(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| unit.name == name)
    }

    /// Its name, such as `MiB`.
    pub const fn name(self) -> &'static str {
        self.name
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_compare_across_the_units_of_a_dimension() {
        for (left, right, expected) in [
            ("11441 MiB", "10 GiB", Some(Ordering::Greater)),
            ("11441MiB", "12 GB", Some(Ordering::Less)),
            ("2 GiB", "2048 MiB", Some(Ordering::Equal)),
            ("1.5 GHz", "1500 MHz", Some(Ordering::Equal)),
            ("250 W", "0.3 kW", Some(Ordering::Less)),
            ("9", "10", Some(Ordering::Less)),
            ("-1", "0.5", Some(Ordering::Less)),
            ("false", "true", Some(Ordering::Less)),
            ("535.129.03", "535.54.03", Some(Ordering::Less)),
            ("2 GiB", "2 GHz", None),
            ("2 GiB", "2", None),
            ("Tesla T4", "4", None),
            ("1080p", "true", None),
        ] {
            assert_eq!(DeviceValue::parse(left).compare(DeviceValue::parse(right)), expected, "{left} {right}");
        }
    }

    #[test]
    fn a_model_has_three_parts() {
        let model: DeviceModel = "nvidia/gpu/Tesla T4".parse().unwrap();
        assert_eq!((model.vendor.as_str(), model.r#type.as_str(), model.name.as_str()), ("nvidia", "gpu", "Tesla T4"));
        assert_eq!(model.to_string(), "nvidia/gpu/Tesla T4");
        for bad in ["", "gpu", "nvidia/gpu", "nvidia//T4", "a/b/c/d"] {
            assert!(bad.parse::<DeviceModel>().is_err(), "{bad}");
        }
    }
}
