// The parts of the API's answers that the pages of allocations use.

export interface TaskEvent {
  Type: string;
  /** Nanoseconds since 1970. */
  Time: number;
  DisplayMessage: string;
  FailsTask: boolean;
  ExitCode: number;
  Signal: number;
}

export interface TaskState {
  State: "pending" | "running" | "dead";
  Failed: boolean;
  Restarts: number;
  StartedAt: string | null;
  FinishedAt: string | null;
  Events: TaskEvent[] | null;
  /** Present while the task holds off restarts and updates. */
  Hold?: { Reason: string; Until: string };
}

/** What a row of a list and a full allocation have in common. A full allocation leaves out empty fields. */
export interface AllocationBase {
  ID: string;
  Name: string;
  Namespace: string;
  JobID: string;
  TaskGroup: string;
  NodeID: string;
  NodeName?: string;
  EvalID?: string;
  DesiredStatus: "run" | "stop" | "evict";
  DesiredDescription?: string;
  ClientStatus: "pending" | "running" | "complete" | "failed" | "lost" | "unknown";
  ClientDescription?: string;
  TaskStates?: Record<string, TaskState> | null;
  DeploymentStatus?: { Healthy: boolean | null; Canary: boolean } | null;
  NextAllocation?: string;
  CreateTime: number;
}

export interface AllocationStub extends AllocationBase {
  JobVersion: number;
  ModifyTime: number;
}

export interface Task {
  Name: string;
  Driver: string;
  Config: Record<string, unknown> | null;
  Lifecycle: { Hook: string; Sidecar: boolean } | null;
  Services: unknown[] | null;
  VolumeMounts: { Volume: string; Destination: string; ReadOnly: boolean }[] | null;
}

export interface Port {
  Label: string;
  Value: number;
  To?: number;
  HostIP?: string;
}

export interface Allocation extends AllocationBase {
  Job: { Version: number; TaskGroups: { Name: string; Services: unknown[] | null; Tasks: Task[] }[] };
  PreviousAllocation?: string;
  AllocatedResources?: {
    Tasks: Record<string, { Cpu: { CpuShares: number }; Memory: { MemoryMB: number; MemoryMaxMB: number } }>;
    Shared: { Ports: Port[] | null };
  };
}

export interface Reason {
  Text: string;
  Until: string | null;
  Command: string;
}

export interface Why {
  Summary: Reason;
  Reasons: Reason[] | null;
  Cause: { Text: string; Task: string; HasExited: boolean } | null;
}

export interface Usage {
  ResourceUsage: { MemoryStats: { RSS: number; Usage: number }; CpuStats: { TotalTicks: number } };
  Timestamp: number;
}

export interface Stats extends Usage {
  Tasks: Record<string, Usage> | null;
}

export interface Check {
  ID: string;
  Check: string;
  Service: string;
  Task?: string;
  Status: "success" | "failure" | "pending";
  StatusCode?: number;
  Output: string;
  /** Seconds since 1970. */
  Timestamp: number;
}

export interface FileInfo {
  Name: string;
  IsDir: boolean;
  Size: number;
  FileMode: string;
  ModTime: string;
}
