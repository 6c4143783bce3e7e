// The types of the API: its schemas by name, and the JSON of each route. `npm run types` generates them.
import type { paths } from "../../generated/openapi.js";

export type * from "../../generated/openapi.js";

export type Method = "GET" | "PUT" | "DELETE";

/** The operations of the API, by their path below `/v1`. */
type Operations = { [Path in keyof paths as Path extends `/v1${infer Rest}` ? Rest : never]: paths[Path] };

/** The paths that have the method, as the OpenAPI document writes them: `/job/{job_id}/versions`. */
export type Pattern<M extends Method = Method> = M extends Method
  ? { [P in keyof Operations]: Operations[P] extends Record<Lowercase<M>, object> ? P : never }[keyof Operations]
  : never;

/** The result of `path`: a string whose type remembers its pattern. The property exists only in the type. */
export type FilledPath<P> = P extends string ? string & { readonly pattern: P } : never;

/** A path that can be requested: a pattern without a parameter, or the result of `path`. */
export type Route<M extends Method = "GET"> = Exclude<Pattern<M>, `${string}{${string}`> | FilledPath<Pattern<M>>;

type PatternOf<R> = R extends { pattern: infer P } ? P : R;

// Not `Operations[P][Lowercase<M>]`: TypeScript would intersect all operations, and give up as "too complex".
type Operation<P, M extends Method> = P extends keyof Operations
  ? Operations[P] extends Record<Lowercase<M>, infer Found>
    ? Found
    : never
  : never;

type Json<T> = { content: { "application/json": T } };

/** The JSON that a route responds with. */
export type Answer<R, M extends Method = "GET"> =
  Operation<PatternOf<R>, M> extends { responses: { 200: Json<infer T> } } ? T : unknown;

/** A request may leave out any field. */
type Sparse<T> = T extends object ? { [Field in keyof T]?: Sparse<T[Field]> | null } : T;

/** The JSON that `PUT` of a route takes. */
export type Body<R> = Operation<PatternOf<R>, "PUT"> extends { requestBody?: Json<infer T> } ? Sparse<T> : never;

/** The routes that respond with a `T`. */
export type RouteTo<T, R = Route> = R extends unknown ? (Answer<R> extends T ? R : never) : never;

/** A response whose type remembers the type of its body. */
export interface JsonResponse<T> extends Response {
  json(): Promise<T>;
}
