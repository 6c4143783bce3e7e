//! Right sizes: the CPU and memory that tasks have used, and recommendations for their `resources`.

mod histogram;
mod history;
mod recommendation;
mod resource;

pub use self::histogram::{Histogram, RETENTION};
pub use self::history::{JobHistory, OomKill, TaskHistory};
pub use self::recommendation::Recommendation;
pub use self::resource::Resource;
