//! The copy of a multiregion job that one region runs.

use super::Job;

impl Job {
    /// The regions of its `multiregion` block, in order.
    pub fn regions(&self) -> impl Iterator<Item = &str> {
        self.multiregion.iter().flat_map(|multiregion| &multiregion.regions).map(|region| region.name.as_str())
    }

    /// Fills in the values of the `region` block with this name, if there is one.
    pub fn specialise_for(&mut self, name: &str) {
        let mut regions = self.multiregion.iter().flat_map(|multiregion| &multiregion.regions);
        let Some(region) = regions.find(|region| region.name == name).cloned() else { return };
        for group in self.task_groups.iter_mut().filter(|group| group.count == 0) {
            group.count = region.count;
        }
        if !region.datacenters.is_empty() {
            self.datacenters = region.datacenters;
        }
        if !region.node_pool.is_empty() {
            self.node_pool = region.node_pool;
        }
        self.meta.extend(region.meta);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_region_sets_counts_of_zero_and_overrides_datacenters_pool_and_metadata() {
        let job: Job = serde_json::from_value(json!({
            "Datacenters": ["a"], "NodePool": "small", "Meta": {"tier": "1", "team": "shop"},
            "TaskGroups": [{"Name": "web", "Count": 0}, {"Name": "db", "Count": 1}],
            "Multiregion": {"Regions": [
                {"Name": "west"},
                {"Name": "east", "Count": 5, "Datacenters": ["e"], "NodePool": "big", "Meta": {"tier": "2"}},
            ]},
        }))
        .unwrap();
        let values = |region| {
            let mut job = job.clone();
            job.specialise_for(region);
            json!([job.task_groups[0].count, job.task_groups[1].count, job.datacenters, job.node_pool, job.meta])
        };
        assert_eq!(values("west"), json!([1, 1, ["a"], "small", {"tier": "1", "team": "shop"}]));
        assert_eq!(values("east"), json!([5, 1, ["e"], "big", {"tier": "2", "team": "shop"}]));
    }
}
