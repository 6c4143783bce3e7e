/** The answer of `/v1/orch/overview`. */
export interface Overview {
  Problems: Problem[] | null;
  MoreProblems: number;
  /** Numbers of jobs by health. */
  Jobs: Record<string, number> | null;
  Allocations: number;
  /** `null` without the right to read nodes. */
  Nodes: NodeRow[] | null;
}

export interface Problem {
  Kind: "job" | "deployment" | "node" | "cluster";
  Namespace: string;
  ID: string;
  Name: string;
  State: string;
  Text: string;
  Command: string;
  Allocation: string;
  Task: string;
}

export interface NodeRow {
  ID: string;
  Name: string;
  Datacenter: string;
  NodePool: string;
  Status: string;
  Draining: boolean;
  Eligible: boolean;
  Version: string;
  CPU: number;
  MemoryMB: number;
  ReservedCPU: number;
  ReservedMemoryMB: number;
  Allocations: number;
  /** `null` in a large cluster. */
  Tiles: Tile[] | null;
}

export interface Tile {
  ID: string;
  JobID: string;
  Namespace: string;
  Status: string;
  MemoryMB: number;
}
