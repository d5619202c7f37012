// Types shared by the views.

type Props = Record<string, string | number | boolean | undefined | ((event: any) => unknown)>;
interface VNode {
  tag: string;
  props: Props;
  children: (VNode | string)[];
}
/** What a view returns. Strings and numbers always become text. */
type Child = VNode | string | number | false | undefined | Child[];
type Tone = "good" | "busy" | "warn" | "bad" | "idle";
interface Status {
  word: string;
  tone: Tone;
}
/** Data that may not have arrived. */
interface Loadable<T> {
  data?: T;
  error?: import("../assets/data/transport.js").ApiError;
}
/** A heading, the cell of a row, and optionally the value to sort by. */
type Column<T> = [string, (row: T) => Child, ((row: T) => string | number)?];
