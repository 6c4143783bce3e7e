// The parts of the API's objects that the pages about the cluster read. Empty lists and maps may arrive as `null`.

export type Texts = Record<string, string>;
export type Counts = Record<string, number> | null;
export interface NodeKey {
  ID: string;
  Name: string;
}

/** A node of `/v1/orch/overview`. */
export interface NodeRow extends NodeKey {
  Datacenter: string;
  NodePool: string;
  Status: string;
  Draining: boolean;
  Eligible: boolean;
  Version: string;
  Address: string;
  CPU: number;
  MemoryMB: number;
  ReservedCPU: number;
  ReservedMemoryMB: number;
  Allocations: number;
}
export interface Driver {
  Detected: boolean;
  Healthy: boolean;
  HealthDescription: string;
}
export interface NodeStub extends NodeKey {
  Drivers: Record<string, Driver> | null;
}
export interface NodeEvent {
  Message: string;
  Subsystem: string;
  Timestamp: string;
  Details: Texts | null;
}
export interface NodeVolume {
  Name: string;
  Path: string;
  ReadOnly: boolean;
  ID: string;
}
export interface ClusterNode extends NodeStub {
  Datacenter: string;
  NodePool: string;
  NodeClass: string;
  HTTPAddr: string;
  Status: string;
  StatusDescription: string;
  SchedulingEligibility: string;
  Attributes: Texts | null;
  Meta: Texts | null;
  Events: NodeEvent[] | null;
  HostVolumes: Record<string, NodeVolume> | null;
  DrainStrategy: { ForceDeadline: string | null; StartedAt: string; IgnoreSystemJobs: boolean } | null;
  LastDrain: { Status: string; UpdatedAt: string } | null;
  NodeResources: { Cpu: { CpuShares: number } } | null;
}
export interface HostStats {
  Timestamp: number;
  Uptime: number;
  CPUTicksConsumed: number;
  Memory: { Total: number; Used: number };
  AllocDirStats: { Size: number; Available: number };
}
export interface NodeMetadata {
  Meta: Texts | null;
  Dynamic: Record<string, string | null> | null;
}
export interface DrainMove {
  Namespace: string;
  JobID: string;
  Group: string;
  Count: number;
  Outcome: string;
  Nodes: string[] | null;
  Text: string;
}

/** `BytesPerDay` is 0 while it is not known. */
export interface Traffic {
  Bytes: number;
  BytesPerDay: number;
}
export interface NodeCounts extends Traffic {
  Name: string;
  Ready: number;
  Away: number;
}
export interface NodeTraffic extends NodeKey, Traffic {}
export interface GroupProgress {
  Namespace: string;
  JobID: string;
  JobVersion: number;
  TaskGroup: string;
  DeploymentStatus: string;
  StageLabel: string;
  Stages: import("../stages.js").Stage[] | null;
  Versions: { Version: number; Instances: number }[] | null;
}
export interface Fleet {
  Total: NodeCounts;
  Pools: NodeCounts[] | null;
  AgentVersions: NodeCounts[] | null;
  LastContact: NodeCounts[] | null;
  Label: string;
  Labels: NodeCounts[] | null;
  LabelKeys: string[] | null;
  TopTraffic: NodeTraffic[] | null;
  Rollouts: GroupProgress[] | null;
  SilentServers: string[] | null;
}

export interface Member {
  Name: string;
  Addr: string;
  Port: number;
  Status: string;
  Tags: Texts | null;
}
export interface Members {
  ServerRegion: string;
  Members: Member[];
}
export interface ServerHealth {
  ID: string;
  Name: string;
  Version: string;
  Leader: boolean;
  Voter: boolean;
  Healthy: boolean;
  LastContact: string;
  LastIndex: number;
}
export interface AutopilotHealth {
  Healthy: boolean;
  FailureTolerance: number;
  Servers: ServerHealth[];
}
export interface HeldNode extends NodeKey {
  Since: string;
}
export interface Brake {
  Tokens: number;
  Capacity: number;
  Hold: number;
  Held: HeldNode[] | null;
}

export interface Variable {
  Namespace: string;
  Path: string;
  ModifyIndex: number;
  CreateTime: number;
  ModifyTime: number;
  Items?: Texts;
  Lock?: object;
}

export interface Service {
  Namespace: string;
  ServiceName: string;
  Tags: string[] | null;
}
export interface ServiceSummary extends Service {
  Instances: number;
  Ready: number;
  Jobs: string[] | null;
  Address: string;
  Port: number;
}
export interface Instance extends Service {
  ID: string;
  JobID: string;
  JobVersion: number;
  AllocID: string;
  NodeID: string;
  NodeName: string;
  Address: string;
  Port: number;
  Status: string;
  Canary: boolean;
}

export interface PlacementFailure {
  NodesEvaluated: number;
  CoalescedFailures: number;
  NodePool: string;
  QuotaExhausted: string[] | null;
  ClassFiltered: Counts;
  ConstraintFiltered: Counts;
  DimensionExhausted: Counts;
}
export interface Evaluation {
  ID: string;
  Namespace: string;
  JobID: string;
  Type: string;
  Priority: number;
  TriggeredBy: string;
  Status: string;
  StatusDescription?: string;
  NodeID?: string;
  WaitUntil?: string;
  PreviousEval?: string;
  NextEval?: string;
  BlockedEval?: string;
  RelatedEvals?: Evaluation[];
  FailedTGAllocs?: Record<string, PlacementFailure>;
  CreateIndex: number;
  CreateTime: number;
  ModifyTime: number;
}

export interface VolumeUser {
  ID: string;
  JobID: string;
  Namespace: string;
  TaskGroup: string;
  ClientStatus: string;
}
export interface Volume {
  ID: string;
  Name: string;
  Namespace: string;
  PluginID: string;
  NodeID: string;
  NodePool: string;
  State: string;
  CapacityBytes: number;
  CreateTime: number;
  HostPath?: string;
  RequestedCapacityMinBytes?: number;
  RequestedCapabilities?: { AccessMode: string }[] | null;
  Allocations?: VolumeUser[];
  Migrate?: boolean;
  Moving?: { NodeID: string; Phase: string };
  MoveFailure?: string;
  Notices?: { Text: string; Until: string | null }[];
}
export interface Claim {
  ID: string;
  Namespace: string;
  JobID: string;
  TaskGroupName: string;
  AllocID: string;
  VolumeID: string;
  VolumeName: string;
}

export interface Named {
  Name: string;
  Description?: string;
}
export interface Policy extends Named {
  Rules: string;
  JobACL?: { Namespace: string; JobID: string } | null;
}
export interface Role extends Named {
  ID: string;
  Policies: Named[] | null;
}
export interface Token extends Named {
  AccessorID: string;
  SecretID: string;
  Type: string;
  Global: boolean;
  Policies: string[] | null;
  Roles: Named[] | null;
  CreateTime: string;
  ExpirationTime?: string | null;
}
export interface Namespace extends Named {
  Quota: string;
}
export interface AuthMethod {
  Name: string;
  Type: string;
  Default: boolean;
}
export interface QuotaLimit {
  Hash: string;
  RegionLimit: { CPU: number; MemoryMB: number } | null;
}
export interface Quota extends Named {
  Limits: QuotaLimit[] | null;
}
export interface QuotaUsage {
  Name: string;
  Used: Record<string, QuotaLimit> | null;
}
