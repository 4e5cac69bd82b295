// The kinds that the API server has, and the addresses of their objects in the API and in the console.
import { kubernetes } from "./api.js";
import { address, link } from "./ui/dom.js";

/**
 * @typedef {object} Kind
 * @property {string} id The plural with its group, such as deployments.apps.
 * @property {string} group
 * @property {string} version
 * @property {string} plural
 * @property {string} kind
 * @property {boolean} isNamespaced
 * @property {string[]} shortNames
 * @property {string[]} subresources
 * @typedef {{kind: string, name: string, namespace?: string, group?: string, apiVersion?: string}} Reference
 */

const DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/** The kinds that can be listed, by ID, each in its preferred version. @type {Map<string, Kind>} */
export const kinds = new Map();

/** Converts the discovery documents of Kubernetes before 1.30. A group that does not answer is left out. */
async function legacyGroups(/** @type {string} */ root, answer) {
  const groups = answer.groups?.map((one) => [one.name, one.preferredVersion.version]) ?? [["", "v1"]];
  const results = await Promise.allSettled(
    groups.map(async ([name, version]) => {
      const { resources: all } = await kubernetes([root, name, version].filter(Boolean).join("/"));
      const below = (parent) => all.filter((one) => one.name.startsWith(`${parent}/`));
      const resources = all.map((one) => ({
        ...one,
        resource: one.name,
        responseKind: one,
        scope: one.namespaced ? "Namespaced" : "Cluster",
        subresources: below(one.name).map((sub) => ({ subresource: sub.name.split("/")[1] })),
      }));
      return { metadata: { name }, versions: [{ version, resources }] };
    }),
  );
  return results.flatMap((result) => (result.status === "fulfilled" ? [result.value] : []));
}

export async function discover() {
  const groups = await Promise.all(
    ["/api", "/apis"].map(async (root) => {
      const answer = await kubernetes(root, { accept: DISCOVERY });
      return answer.items ?? legacyGroups(root, answer);
    }),
  );
  kinds.clear();
  for (const { metadata, versions } of groups.flat()) {
    for (const { version, resources } of versions ?? []) {
      for (const { resource: plural, responseKind, scope, verbs, shortNames, subresources } of resources ?? []) {
        const group = metadata.name ?? "";
        const id = group ? `${plural}.${group}` : plural;
        if (kinds.has(id) || !verbs?.includes("list")) continue;
        kinds.set(id, {
          id,
          group,
          version,
          plural,
          kind: responseKind.kind,
          isNamespaced: scope === "Namespaced",
          shortNames: shortNames ?? [],
          subresources: (subresources ?? []).map((one) => one.subresource),
        });
      }
    }
  }
}

/** The kind with an ID. It may have been defined since the page was loaded. @param {string} id */
export async function requireKind(id) {
  if (!kinds.has(id)) await discover();
  const kind = kinds.get(id);
  if (!kind) throw new Error(`The cluster has no kind "${id}".`);
  return kind;
}

/** @param {Reference} reference */
export function kindOf({ kind, group, apiVersion }) {
  const wanted = group ?? apiVersion?.split("/").at(-2) ?? "";
  const named = [...kinds.values()].filter((one) => one.kind === kind);
  return named.find((one) => one.group === wanted) ?? (wanted ? undefined : named[0]);
}

/** A kind's plural in the kind's own spelling, such as StatefulSets. @param {Kind} kind */
export function titleOf({ kind, plural }) {
  const differsAt = [...kind.toLowerCase(), ""].findIndex((letter, place) => letter !== plural[place]);
  return differsAt > 0 ? kind.slice(0, differsAt) + plural.slice(differsAt) : plural;
}

const segments = (/** @type {any[]} */ ...parts) => parts.filter(Boolean).map(encodeURIComponent).join("/");

/** The API path of a collection or an object. @param {Kind} kind */
export function pathOf({ group, version, plural, isNamespaced }, namespace = "", name = "", subresource = "") {
  const scope = isNamespaced && namespace ? ["namespaces", namespace] : [];
  return `/${segments(group ? "apis" : "api", group, version, ...scope, plural, name, subresource)}`;
}

/** The API path of a collection or an object of a kind that every cluster has. @param {string} id */
export function pathTo(id, namespace = "", name = "", subresource = "") {
  const kind = kinds.get(id);
  if (!kind) throw new Error(`The cluster has no kind "${id}".`);
  return pathOf(kind, namespace, name, subresource);
}

/** An object's page. @param {Kind} kind @param {{name: string, namespace?: string}} metadata */
export const pageOf = ({ id, isNamespaced }, { namespace, name }, query = {}) =>
  address(`/resources/${segments(id, isNamespaced && namespace, name)}`, query);

/** The page of a referenced object, if its kind is known. @param {Reference} reference */
export function pageOfReference(reference, query = {}) {
  const kind = kindOf(reference);
  return kind && pageOf(kind, reference, query);
}

/** @param {Reference} reference */
export const linkTo = (reference, text = `${reference.kind} ${reference.name}`) =>
  link(pageOfReference(reference), text);
