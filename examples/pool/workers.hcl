node_pool "workers" {
  description = "Nodes that come and go with the work"
}
