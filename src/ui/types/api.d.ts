// The parts of proto/quorate/api/v1 that the UI reads. JSON omits default values, and has 64-bit integers as strings.

type Labels = Record<string, string>;
interface Named {
  namespace: string;
  name: string;
}
interface Meta {
  manager: string;
  leader?: string;
  term?: string;
  appliedRevision?: string;
}
interface Resources {
  cpuMillis?: string;
  memoryBytes?: string;
}
interface ContainerSpec {
  image?: string;
  command?: string[];
  mounts?: { volume: string; target: string; readOnly?: boolean }[];
  reserve?: Resources;
  limit?: Resources;
  options?: { hook?: string; mountOptions?: { target: string; files?: { source: string } }[] };
}
interface PortOptions {
  count?: number;
  publish?: { hostIp?: string };
}
interface TaskPort {
  container: number;
  count?: number;
  udp?: boolean;
  host?: number;
  hostIp?: string;
  ingress?: number;
  ingressIp?: string;
}
interface JobSpec extends Named {
  service?: { replicas?: number };
  batch?: { completions?: number };
  global?: object;
  globalBatch?: object;
  labels?: Labels;
  containers: Record<string, ContainerSpec>;
  ports?: Record<string, { container: number; host?: number; udp?: boolean; options?: PortOptions }>;
  volumes?: Record<string, Partial<Record<"bind" | "named", { source: string }>>>;
  taskOptions?: { oneOff?: object };
  jobOptions?: {
    stack?: string;
    routes?: object[];
    dependsOn?: { job: string }[];
    periodic?: { cron: string[]; timeZone?: string };
    parameters?: { name: string; required?: boolean; default?: string }[];
    payload?: { required?: boolean };
  };
}
interface Deployment {
  version: number;
  status: string;
  createTime: string;
  updateTime: string;
  previousVersion?: number;
  reason?: string;
  desired?: number;
  healthy?: number;
  failedTask?: string;
  rollbackOf?: number;
  automatic?: boolean;
}
interface Job extends Named {
  version: number;
  status: string;
  spec: JobSpec;
  etag: string;
  createTime: string;
  updateTime: string;
  editedBy?: string;
  deployment?: Deployment;
  settled?: boolean;
  waitingFor?: string[];
  template?: TemplateStatus;
  runOf?: string;
  failureReason?: string;
  nodesWaitingForQuota?: number;
  counts: Partial<
    Record<
      | "desired"
      | "ready"
      | "unready"
      | "pending"
      | "starting"
      | "stopping"
      | "unknown"
      | "succeeded"
      | "givenUp"
      | "crashLooping",
      number
    >
  >;
}
interface TemplateStatus {
  paused?: boolean;
  nextTime?: string;
  skipped?: string;
  lastSkipTime?: string;
  lastSkipReason?: string;
  error?: string;
}
interface Run extends Named {
  status: string;
  scheduled?: boolean;
  createTime: string;
  endTime?: string;
  parameters?: Labels;
  failureReason?: string;
}
interface Task {
  id: string;
  namespace: string;
  job: string;
  jobVersion: number;
  state: string;
  desiredState: string;
  createTime: string;
  slot?: number;
  node?: string;
  reason?: string;
  restarts?: number;
  attempt?: number;
  runningSince?: string;
  address?: string;
  ports?: TaskPort[];
  couldNotStart?: boolean;
  nodeDown?: boolean;
  runtimeDown?: boolean;
  health?: string;
  healthOutput?: string;
  devices?: { kind: string; id: string }[];
  preemptedBy?: string;
  ready?: boolean;
  placementFailure?: { summary: string };
  events?: { kind: string; time: string; code?: number; detail?: string }[];
  containers?: { name: string; hook?: string; state: string; restarts?: number; reason?: string }[];
}
interface ClusterNode {
  name: string;
  status: string;
  reason?: string;
  eligible?: boolean;
  os: string;
  arch: string;
  agentVersion: string;
  labels?: Labels;
  runtimes?: Labels;
  capacity?: Resources;
  allocatable?: Resources;
  reserved?: Resources;
  devices?: { kind: string; id: string; model?: string; task?: string }[];
  tasks?: number;
  conditions?: { message: string }[];
  warnings?: string[];
  drain?: { complete?: boolean; message?: string };
}
interface Member {
  name: string;
  apiAddress: string;
  role: string;
  leader?: boolean;
  binaryVersion?: string;
  matchedIndex?: string;
  lastAnswer?: string;
}
interface FieldDiff {
  path: string;
  old?: string;
  new?: string;
  replacesTasks?: boolean;
}
interface Plan extends Partial<
  Record<"creates" | "replaces" | "stops" | "keeps" | "unplaced" | "version" | "newVersion", number>
> {
  etag: string;
  diff?: FieldDiff[];
  nodes?: { node: string; placed?: number }[];
  failures?: { summary: string }[];
  warnings?: string[];
}
interface Stack extends Named {
  health: string;
  revision?: string;
  services?: StackService[];
  serviceCounts?: Record<string, number>;
  conditions?: Condition[];
  omittedConditions?: number;
  operations?: StackOperation[];
}

interface StackService {
  name: string;
  job: string;
  container?: string;
  version: number;
  verdict: string;
  message?: string;
  image?: string;
  reason?: string;
  task?: string;
  counts?: Job["counts"];
}

interface StackOperation {
  id: string;
  kind: string;
  state: string;
  author: string;
  revision: string;
  waitingFor?: string[];
  warnings?: string[];
  failures?: { message: string }[];
}

type OperationMethod = `StackService/${"Start" | "Stop" | "Restart" | "Unpause" | "Scale" | "Remove"}Stack`;

interface StackRevision {
  number: number;
  author: string;
  createTime: string;
  cause: string;
  restores?: number;
  current?: boolean;
  healthy?: boolean;
  changedJobs?: string[];
  commit?: string;
  hasSources?: boolean;
  jobs?: RevisionJob[];
  secrets?: Record<string, number>;
  configs?: Record<string, number>;
}

interface RevisionJob {
  name: string;
  version: number;
  images?: string[];
  files?: Record<string, string>;
}

interface Approval {
  dangers?: { message: string }[];
  created?: string[];
  updated?: string[];
  removed?: string[];
}

interface StackSources {
  composeFiles?: string[];
  profiles?: string[];
  files?: { name: string; content?: string }[];
  variables?: Record<string, string>;
}

interface Source extends Named {
  settings: {
    url?: string;
    hostKeys?: string[];
    caPem?: string;
    gitRef?: string;
    path?: string;
    files?: string[];
    profiles?: string[];
    policies?: string[];
    interval: string;
    timeout: string;
    allowBuild?: boolean;
  };
  state: string;
  message?: string;
  deployedCommit?: string;
  drift?: string[];
  ageRecipient: string;
  webhookPath: string;
  credentialKind?: string;
  runs?: SourceRun[];
  options?: { envFiles?: string[]; sharesWith?: string };
  variableNames?: string[];
  givenAgeRecipients?: string[];
  approval?: Approval;
  webhookTime?: string;
  refusedWebhookTime?: string;
  etag?: string;
  author?: string;
}

interface SourceRun {
  number: string;
  commit: string;
  subject?: string;
  state: string;
  message?: string;
  node?: string;
  startTime: string;
  endTime?: string;
  stackRevision?: number;
  historyRewritten?: boolean;
  changedJobs?: string[];
  approvedBy?: string;
  log?: string;
  logOffset?: string;
}

interface StackChange {
  kind: string;
  name: string;
  action: string;
  plan?: Plan;
  job?: Job;
  warnings?: string[];
}
interface NodeUsage extends Resources {
  diskBytes?: string;
  diskCapacityBytes?: string;
  tasks?: (Resources & { taskId?: string })[];
}
interface Condition {
  kind: string;
  reason?: string;
  service?: string;
  severity: string;
  subject: string;
  message: string;
  remedy: string;
}
interface GatewayRoute {
  namespace: string;
  job: string;
  route: Route;
  readyTasks?: number;
  problem?: string;
  severity?: string;
  conditions?: Condition[];
}
interface Route {
  exactPath?: boolean;
  hostPattern?: string;
  pathPattern?: string;
  host?: string;
  path?: string;
  port: number;
  tlsSecret?: string;
  acme?: boolean;
}
interface Problem {
  file?: string;
  line?: number;
  column?: number;
  rendered: string;
}
interface Service extends Named {
  vip?: string;
  networks?: { name: string }[];
  endpoints?: { ready?: boolean; nodeAddress?: string; ports?: TaskPort[] }[];
  ingress?: { port: number; container: number; count?: number; udp?: boolean; hostIp?: string }[];
  routes?: Route[];
}
interface Volume extends Named {
  location?: string;
  labels?: Record<string, string>;
  state: string;
  sizeBytes?: string;
  storageClass?: string;
  driver?: string;
  shared?: boolean;
  node?: string;
  message?: string;
  jobs?: string[];
  copy?: { volume: string; role: string };
  backup?: { backupTime?: string; error?: string; retentionError?: string };
  standby?: { node?: string; copyTime?: string; message?: string; sync?: VolumeSync };
  transfer?: VolumeTransfer;
}
interface VolumeSync {
  state?: string;
  percent?: number;
  encrypted?: boolean;
}
interface VolumeBackup {
  id: string;
  time: string;
  volumes?: string[];
  cluster?: string;
  ofOtherCluster?: boolean;
  ofEarlierVolume?: boolean;
  unverified?: boolean;
  emptyVolumes?: string[];
}
interface StackBackup {
  backup: VolumeBackup;
  data?: string[];
}
interface OmittedData {
  name: string;
  reason: string;
  failed?: boolean;
}
/** What a backup or a restore has started. */
interface Started {
  transfers?: VolumeTransfer[];
  omitted?: OmittedData[];
  paths?: Record<string, string>;
}
interface VolumeTransfer {
  namespace: string;
  id: string;
  volumes?: { name: string }[];
  pauseMs?: string;
  warnings?: string[];
  kind: string;
  phase: string;
  node?: string;
  message?: string;
  copiedBytes?: string;
  totalBytes?: string;
}
interface Usage {
  used?: Record<string, string>;
  limits?: Record<string, string>;
}
interface Quota extends Usage {
  namespace: string;
  waitingNodes?: Record<string, number>;
}
interface DataObject extends Named {
  labels?: Labels;
  version: number;
  createTime: string;
  versions?: { jobs?: string[] }[];
}
interface JobHealth extends Named {
  health: string;
  verdict: string;
  reason?: string;
  message?: string;
}
interface ClusterAlert {
  kind: string;
  namespace?: string;
  subject: string;
  message: string;
  startTime: string;
}
interface Incident {
  alert: ClusterAlert;
  endTime?: string;
  effects?: ClusterAlert[];
  omittedEffects?: number;
}
interface AuditEvent {
  sequence: string;
  time: string;
  user: string;
  action: string;
  result: string;
  namespace?: string;
  target?: string;
  detail?: string;
  message?: string;
  source?: string;
}
interface Change {
  kind: string;
  job?: Job;
  task?: Task;
  node?: ClusterNode;
}
interface LogLine {
  task: string;
  slot?: number;
  time: string;
  stream: string;
  data?: string;
  cursor: string;
}
interface CheckedService {
  namespace: string;
  job: string;
  service: string;
  survive?: string;
}
interface LossScenario {
  kind: string;
  name: string;
  verdict?: string;
  quorumLost?: boolean;
  impacts?: (CheckedService & { effect: string; interruption?: string; message?: string; lossMessage?: string })[];
  omittedImpacts?: number;
}
interface SurvivalGap extends Partial<CheckedService> {
  severity: string;
  machines?: string[];
  zones?: string[];
  message: string;
  remedy?: string;
}
interface SurvivalReport {
  promise?: string;
  verdict?: string;
  summary: string;
  services?: CheckedService[];
  scenarios?: LossScenario[];
  gaps?: SurvivalGap[];
  omittedServices?: number;
  omittedScenarios?: number;
  omittedGaps?: number;
}

/** The response of each method, or a message of its stream. */
interface Responses extends Record<OperationMethod, { operation: StackOperation }> {
  "AuditService/ListAuditEvents": { events?: AuditEvent[] };
  "AuthService/WhoAmI": {
    name: string;
    credential: string;
    rules?: { verbs: string[]; resources: string[]; namespaces?: string[] }[];
  };
  "BatchService/DispatchJob": object;
  "BatchService/ListRuns": { runs?: Run[] };
  "BatchService/PauseJob": object;
  "ConfigService/ListConfigs": { configs?: DataObject[] };
  "DeploymentService/ControlDeployment": object;
  "GatewayService/GetGateway": { routes?: GatewayRoute[]; totalRoutes?: number; conditions?: Condition[] };
  "JobFileService/ExportJob": { content: string };
  "JobFileService/ParseJobFile": { jobs?: JobSpec[]; errors?: Problem[]; warnings?: Problem[]; isCompose?: boolean };
  "JobFileService/PlanComposeFile": {
    spec?: Named;
    survival?: SurvivalReport;
    changes?: StackChange[];
    errors?: Problem[];
    warnings?: Problem[];
    notes?: Problem[];
  };
  "JobService/ApplyJob": { warnings?: string[] };
  "JobService/DeleteJob": object;
  "JobService/DiffJobVersions": { diff?: FieldDiff[] };
  "JobService/GetJob": { job: Job };
  "JobService/ListJobVersions": {
    versions: {
      version: number;
      deployment?: Deployment;
      image?: string;
      createTime?: string;
      createdBy?: string;
      cause?: string;
    }[];
  };
  "JobService/PlanJob": Plan;
  "JobService/RestartJob": object;
  "JobService/RevertJob": object;
  "JobService/ScaleJob": object;
  "NetworkService/GetNetworkSettings": { settings?: { httpPort?: number; httpsPort?: number } };
  "NetworkService/ListServices": { services?: Service[] };
  "NotificationService/ListIncidents": { incidents?: Incident[] };
  "NodeService/CordonNode": object;
  "NodeService/DrainNode": object;
  "NodeService/ListNodes": { nodes?: ClusterNode[] };
  "NodeService/ListUsage": { nodes?: { node: string; usage?: NodeUsage }[] };
  "NodeService/PlanDrain": {
    tasks?: { namespace: string; job: string; slot?: number; action: string; detail?: string; targetNode?: string }[];
  };
  "QuotaService/GetQuota": { quota: Quota; jobs?: (Usage & { job: string })[] };
  "QuotaService/ListQuotas": { quotas?: Quota[] };
  "RaftService/GetRaftStatus": {
    meta: Meta;
    members?: Member[];
    divergences?: { manager: string }[];
  };
  "RaftService/GetReplication": { meta: Meta; committedIndex?: string; members: Member[]; failureTolerance?: number };
  "SchedulingService/CheckCluster": { report: SurvivalReport };
  "SchedulingService/ExplainTask": {
    summary: string;
    nodes?: { node: string; current?: boolean; rank?: number; reason?: string; scores?: { detail: string }[] }[];
  };
  "SecretService/CreateSecret": { secret: DataObject };
  "SecretService/ListSecrets": { secrets?: DataObject[] };
  "SecretService/RotateSecret": { secret: DataObject; unchanged?: boolean; updatedJobs?: Record<string, number> };
  "SourceService/ApproveSource": object;
  "SourceService/CreateSource": { source: Source; webhookSecret?: string };
  "SourceService/DeleteSource": object;
  "SourceService/GetSource": { source: Source };
  "SourceService/ListSources": { sources?: Source[] };
  "SourceService/PauseSource": object;
  "SourceService/ResumeSource": object;
  "SourceService/SyncSource": object;
  "SourceService/UpdateSource": { source: Source; webhookSecret?: string };
  "StackService/ApplyStack": { changes?: StackChange[]; warnings?: string[] };
  "StackService/BackupStack": Started;
  "StackService/CheckStack": { report: SurvivalReport };
  "StackService/GetStack": { stack: Stack };
  "StackService/GetStackOperation": { operation: StackOperation };
  "StackService/GetStackRevision": { revision: StackRevision; sources?: StackSources };
  "StackService/ListStackBackups": { backups?: StackBackup[] };
  "StackService/ListStackRevisions": { revisions?: StackRevision[] };
  "StackService/ListJobHealth": { jobs?: JobHealth[] };
  "StackService/ListStacks": { stacks?: Stack[] };
  "StackService/RestoreStack": Started & { restores?: { source: StackBackup; node: string; warnings?: string[] }[] };
  "StackService/RollbackStack": { changes?: StackChange[]; warnings?: string[]; restored: number };
  "StackService/UpdateStackImages": { changes?: StackChange[]; warnings?: string[] };
  "StackService/PlanStackRemoval": {
    waves?: { jobs: string[] }[];
    secrets?: string[];
    configs?: string[];
    networks?: string[];
    keptVolumes?: { volume: Volume; directory?: boolean }[];
  };
  "TaskService/Exec": { started?: object; stdout?: string; stderr?: string; exitCode?: number };
  "TaskService/ReadLogs": {
    lines?: LogLine[];
    notices?: { task?: string; text?: string }[];
    positions?: { task: string; cursor?: string }[];
  };
  "TaskService/RestartTask": object;
  "TaskService/StopTask": object;
  "VolumeService/BackupVolume": { transfer: VolumeTransfer };
  "VolumeService/GetVolume": { volume: Volume };
  "VolumeService/ListVolumeBackups": { backups?: VolumeBackup[] };
  "VolumeService/ListVolumeTransfers": { transfers?: VolumeTransfer[] };
  "VolumeService/ListVolumes": { volumes?: Volume[] };
  "VolumeService/RestoreVolume": { transfer: VolumeTransfer };
  "WatchService/Watch": { revision?: string; changes?: Change[]; partial?: boolean; bookmark?: boolean };
}
type Method = keyof Responses;
