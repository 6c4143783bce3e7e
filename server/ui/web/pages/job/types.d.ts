// The API's objects, as far as the pages of a job use them. Empty lists and maps arrive as `null`; times are nanoseconds or RFC 3339.

export type Key = { ID: string; Namespace: string };

export interface Job extends Key {
  Name: string;
  ParentID: string;
  Type: string;
  Priority: number;
  NodePool: string;
  Datacenters: string[] | null;
  Stop: boolean;
  Stable: boolean;
  Status: string;
  Version: number;
  SubmitTime: number;
  JobModifyIndex: number;
  Meta: Record<string, string> | null;
  TaskGroups: Group[];
  DependsOn?: Dependency[] | null;
  Periodic: { Enabled: boolean; Spec: string; Specs: string[] | null; TimeZone: string } | null;
  ParameterizedJob: { Payload: string; MetaRequired: string[] | null; MetaOptional: string[] | null } | null;
  Dispatched: boolean;
  UI: { Description: string; Links: { Label: string; Url: string }[] | null } | null;
  VersionTag: { Name: string; Description: string } | null;
}

export interface Group {
  Name: string;
  Count: number;
  Scaling: { Min: number; Max: number; Policy: { check?: unknown } | null } | null;
  Services: unknown[] | null;
  Volumes: Record<string, { Source: string; ReadOnly: boolean }> | null;
  Tasks: Task[];
  DependsOn?: Dependency[] | null;
}

/** An empty `Job` is the same job, and an empty `Group` the whole job. */
export type Dependency = { Job: string; Group: string; Condition: string };
export type DependencyState = Dependency & { IsMet: boolean };

export interface Task {
  Name: string;
  Driver: string;
  Config: { image?: unknown; module?: unknown; command?: unknown } | null;
  Services: unknown[] | null;
  Resources: { CPU: number; Cores: number; MemoryMB: number };
  Lifecycle: { Hook: string } | null;
}

export type TaskAction = {
  Name: string;
  Command: string;
  Args: string[] | null;
  TaskName: string;
  TaskGroupName: string;
};

export interface Submission {
  Source: string;
  Format: string;
  Variables: string;
  VariableFlags?: Record<string, string> | null;
}

export type Reason = { Text: string; Until: string | null; Command: string };

/** `Examples` are some of the nodes. */
export type Exclusion = { Reason: string; Nodes: number; Examples?: { ID: string; Name: string }[] | null };

export interface GroupReasons {
  Name: string;
  Desired: number;
  Running: number;
  Unplaced: number;
  /** Older servers do not send it. */
  Counts?: { JobVersion: number; ClientStatus: string; Count: number }[] | null;
  Reasons: Reason[] | null;
  Excluded: Exclusion[] | null;
  NearMisses: { Change: string; Nodes: number }[] | null;
  /** Only in jobs with dependencies. */
  Stage?: string;
  DependsOn?: DependencyState[];
}

export interface Why {
  Summary: Reason;
  Groups: GroupReasons[] | null;
  Health: string | null;
  Cause: { Text: string; Command: string; Allocation: string; Task: string; HasExited: boolean } | null;
  FailingDeployment: Reason | null;
}

export interface Allocation {
  ID: string;
  Name: string;
  JobID: string;
  NodeID: string;
  NodeName: string;
  TaskGroup: string;
  JobVersion: number;
  ClientStatus: string;
  DesiredStatus: string;
  DeploymentStatus?: { Canary: boolean; Healthy: boolean | null } | null;
  TaskStates?: Record<string, { State: string; StartedAt: string | null }> | null;
}

export interface Rollout {
  AutoRevert: boolean;
  AutoPromote: boolean;
  Promoted: boolean;
  RequireProgressBy: string | null;
  PlacedCanaries: string[] | null;
  DesiredCanaries: number;
  DesiredTotal: number;
  PlacedAllocs: number;
  HealthyAllocs: number;
  UnhealthyAllocs: number;
  WaitsForDependencies?: boolean;
  Stages?: import("../stages.js").Stage[];
  Analysis?: { Steps: number[]; Step: number; StepStarted: string | null; Failure: string };
}

export interface Deployment extends Key {
  JobID: string;
  JobVersion: number;
  Status: string;
  StatusDescription: string;
  CreateTime: number;
  ModifyTime: number;
  TaskGroups: Record<string, Rollout>;
}

export interface Evaluation {
  ID: string;
  Status: string;
  StatusDescription?: string;
  TriggeredBy: string;
  CreateTime: number;
  FailedTGAllocs?: Record<string, Metric> | null;
}

export interface Instance {
  ID: string;
  ServiceName: string;
  Status: string;
  Address: string;
  Port: number;
  AllocID: string;
  NodeID: string;
  NodeName: string;
  Tags: string[] | null;
}

export type CheckStatus = {
  Name: string;
  Query: string;
  Reading: number | null;
  Recommendation: number | null;
  Problem: string;
};

export interface AutoscalingStatus {
  Group: string;
  Count: number;
  Ready: number;
  Min: number;
  Max: number;
  Recommendation: number | null;
  Summary: string;
  Checks: CheckStatus[] | null;
  History: { Time: number; Count: number; Readings: (number | null)[] | null }[] | null;
}

export type ScalingEvent = {
  Time: number;
  Count: number | null;
  PreviousCount: number;
  Message: string;
  CreateIndex: number;
};
export type Scale = { TaskGroups: Record<string, { Placed: number; Running: number; Events: ScalingEvent[] | null }> };

export type FieldDiff = { Type: string; Name: string; Old: string; New: string; Annotations: string[] | null };

/** Of a job, a group, a task, or a block in them. */
export interface Diff {
  Type: string;
  Name?: string;
  Fields: FieldDiff[] | null;
  Objects: Diff[] | null;
  TaskGroups?: Diff[] | null;
  Tasks?: Diff[] | null;
  Annotations?: string[] | null;
}

export interface Versions {
  Versions: Job[];
  Diffs: Diff[] | null;
  /** By version. */
  Submitters?: Record<string, { Name: string; AccessorID: string }> | null;
}

export interface Metric {
  NodesEvaluated: number;
  CoalescedFailures: number;
  ConstraintFiltered: Record<string, number> | null;
  DimensionExhausted: Record<string, number> | null;
  QuotaExhausted: string[] | null;
}

export type Updates = Record<
  "Place" | "Canary" | "DestructiveUpdate" | "InPlaceUpdate" | "Migrate" | "Stop" | "Ignore",
  number
>;

export interface Plan {
  JobModifyIndex: number;
  Diff: Diff;
  Warnings: string;
  NextPeriodicLaunch: string | null;
  FailedTGAllocs: Record<string, Metric> | null;
  Annotations: { DesiredTGUpdates: Record<string, Updates> | null; PreemptedAllocs: Allocation[] | null };
}

/** A message of the parser. `line` is 0 if it has no position. */
export type Problem = { file: string; line: number; column: number; length: number; text: string };

/** A job's text in the editor. `index` is the `JobModifyIndex` of the version that the user started from. */
export type Draft = { source: string; variables: string; index?: number };

type UsageStats = Partial<Record<string, number>> | null;
export type TaskSize = {
  Group: string;
  Task: string;
  Resource: "CPU" | "MemoryMB";
  Reserved: number;
  Stats: UsageStats;
  Hint: string;
  Recommendation: { ID: string; Value: number; Stats: UsageStats; Meta: Record<string, unknown> | null } | null;
};
