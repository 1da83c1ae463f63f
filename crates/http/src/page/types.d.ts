// The types that the modules share. Only the linter reads this file.

// Documents of the HTTP API

interface Summary {
  node: string;
  version: string;
  encryption: "off" | "partial" | "enforced";
  awaits: "members" | "services" | null;
  cut_off: boolean;
  possibly_stale: boolean;
  site: string | null;
  dns_domain: string;
  lost_sites: string[];
  failing_templates: { file: string; step: string }[];
  members_revision: string;
  values_revision: string;
}

interface ListedMember {
  name: string;
  addr: string;
  tags: Record<string, string>;
  status: string;
  unreachable: boolean;
  since: string;
  reason: string;
  protocol: { version: number };
  /** The version of the program. Absent if it is unknown. */
  version?: string;
  /** The role of its invitation. */
  role?: string;
}

interface Check {
  name: string;
  scope: "node" | "service";
  status: "passing" | "warning" | "failing";
  error?: string;
  suspect?: boolean;
}

interface ListedInstance {
  name: string;
  id: string;
  node: string;
  addr: string;
  site?: string;
  raw_addr?: string;
  port: number | null;
  weight: number;
  tags: string[];
  meta: Record<string, string>;
  status: string;
  available: boolean;
  fitness: "down" | "drained" | "may-serve" | "serving" | "spare";
  checks: Check[];
  /** The one that a deploy has installed, is installing, or has failed to install. */
  version?: string;
  deploy?: "running" | "waiting" | "deploying" | "failed";
}

interface ListedService {
  name: string;
  /** That of its last successful deploy. */
  version?: string;
  minimum?: number;
}

interface HistoryEntry {
  time: string;
  node: string;
  change: string;
  reason: string;
  service?: string;
  service_id?: string;
  check?: string;
  site?: string;
  members?: number;
  sender?: string;
  variant?: "first" | "removed" | "failed" | "received";
  /** Of a query or an event. The payload is quoted. */
  name?: string;
  payload?: string;
}

interface ListedProblem {
  code: string;
  title?: string;
  severity: "error" | "warning";
  node: string;
  address: string;
  service?: string;
  service_id?: string;
  /** The name of the failing or flapping check. */
  check?: string;
  /** In seconds since 1970. */
  since?: number;
  problem: string;
  remedy: string;
}

interface ValueVersion extends Partial<SharedValue> {
  number: number;
  deleted: boolean;
}

interface Coordinate {
  node: string;
  vec: number[];
  height: number;
  adjustment: number;
}

interface SharedValue {
  key: string;
  value?: string;
  value_base64?: string;
  writer?: string;
  time: string;
}

/** The rights that the page asks about. */
type Right = NamedRight | "drain" | "maintain" | "service" | "deploy";
/** A token and a role both need it. */
type NamedRight = "value" | "event" | "query";
type Holder = "token" | "role";

/** The patterns of the login's token and of the agent's role. `null` limits nothing. */
type Rights = Record<Holder, { name: string; rights: Partial<Record<Right, string[]>> } | null>;

/** Each route that returns a list has one of these keys. */
interface Lists {
  members: ListedMember[];
  entries: HistoryEntry[];
  coordinates: Coordinate[];
  values: SharedValue[];
  problems: ListedProblem[];
  versions: ValueVersion[];
}

type ListName = "problems" | "versions" | "local" | "services" | "history";

/** A response, or why there is none. */
interface OptionalList {
  /** The key or the service that it is about. */
  subject: string;
  document?: Lists;
  error?: string;
}

interface Payload {
  payload: string | null;
  payload_base64: string;
}

interface HandlerResult {
  from: string;
  status: "ok" | "failed" | "skipped" | "running";
  reason: string;
  output: string;
  omitted_bytes: number;
}

/** What a node has sent for a query. An ack has neither. */
interface Reply {
  response?: string;
  result?: HandlerResult;
}

interface ClusterEvent extends Payload {
  name: string;
  source?: string;
  members?: ListedMember[];
  lost?: number;
}

// What the page derives from them

type State = "failed" | "unreachable" | "failing" | "warning" | "away" | "drained" | "leaving" | "healthy" | "left";

interface Onset {
  since?: string;
  /** Whether `since` may be only the time at which the agent first saw the state. */
  mayBeOlder?: boolean;
}

/** One reason why a member or an instance is not healthy. */
interface Problem extends Onset {
  state: State;
  text: string;
  detail?: string;
  /** The text among the problems of the member. Only a problem of a single service has it. */
  textOnMember?: string;
}

interface Judged {
  /** The state of the first problem, or `healthy`. The agent's list of problems can make that of a member worse. */
  state: State;
  /** The title of the listed error that makes a member in rotation `failing`. It is shown in place of that word. */
  title?: string;
  /** The worst problem is first. */
  problems: Problem[];
}

interface Instance extends ListedInstance, Judged {
  /** Whether the service has a drain of its own. That of its member does not count. */
  isDrained: boolean;
}

interface Member extends ListedMember, Judged {
  /** As in `Onset`. */
  mayBeOlder: boolean;
  instances: Instance[];
}

interface Service extends ListedService {
  state: State;
  available: number;
  /** The available instances that count towards the minimum. */
  spares: number;
  instances: Instance[];
}

/** A service that a change would leave with too few spares. `minimum` is 0 if it has none. */
interface Shortfall {
  name: string;
  minimum: number;
  left: number;
}

/** All lists have problems first, and are then sorted by name. */
interface Cluster {
  members: Member[];
  services: Service[];
  /** Whether a state with this time may have begun while the agent could not see it. */
  isFirstSight(node: string, since: string): boolean;
}

/** A line of a timeline. */
interface Change {
  key: string;
  time: number;
  state: State | "event";
  nodes: string[];
  text: string;
  detail: string;
  /** Neighbours with the same value are folded into one line. */
  fold?: string;
  /** Equal for a live query or event and its entry in the history. */
  message?: string;
  /** The overview leaves it out. */
  isMinor?: boolean;
}

interface Route {
  view: string;
  /** The name of the service or the member, or the key. */
  subject: string;
  parameters: Record<string, string>;
}

// Changes

/** What the token or the role lacks for an action. */
interface Obstacle {
  holder: Holder;
  /** Absent if no right is enough. */
  right?: Right;
  /** Absent if the user has yet to choose it. */
  name?: string;
}

/** A member, or one of its services. */
interface DrainTarget {
  node: string;
  instance?: Instance;
  isDrained: boolean;
}

type PageForm = import("./forms.js").Form;

/** `result` is a sentence, and `warning` comes from the agent. */
interface Outcome {
  result: string;
  warning?: string;
}

/** A question before a change. It keeps its target, so an update of the page cannot reverse an open form. */
interface Dialog {
  title: string;
  subject: Content;
  effect: string;
  /** The initial input. */
  values?: Record<string, string>;
  fields?: (form: PageForm) => Content;
  /** The text of the button that sends it. */
  confirm: string;
  isDestructive?: boolean;
  /** It is a function, because rights can change while the form is open. */
  obstacles: () => Obstacle[];
  send: (form: PageForm) => Outcome | Promise<Outcome>;
}

interface OpenDialog extends Dialog {
  /** The URL of the view that shows the form. */
  place: string;
  /** The control that has opened the form. The focus returns to it. */
  opener: HTMLElement;
  form: PageForm;
  isDone: boolean;
}

// Rendering

type Attributes = Record<string, unknown>;
type Content = Markup | string | false | null | undefined | Content[];

/** The description of an element. */
interface Markup {
  selector: string;
  attributes: Attributes;
  children: (Markup | string)[];
}
