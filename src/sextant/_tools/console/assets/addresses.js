// Where an application is reached: by the Services that select its pods, and the Ingresses that lead to those.
import { json } from "./api.js";
import { podTemplateOf } from "./pods.js";
import { address, code, element } from "./ui/dom.js";
import { icon } from "./ui/icons.js";

/** @typedef {{namespace: string, name: string, selector: Record<string, string>, inside: string[], outside: string[]}} Service */

/** @param {string} namespace @param {AbortSignal} signal @returns {Promise<Service[]>} */
export const servicesOf = async (namespace, signal) =>
  (await json(address("addresses", { namespace }), { signal })).services;

/** Those of `services` that lead to an object. @param {Service[]} services */
export function leadingTo(object, services) {
  const labels = podTemplateOf(object)?.metadata?.labels ?? {};
  function leads(/** @type {Service} */ { name, selector }) {
    const wanted = Object.entries(selector);
    if (object.kind === "Service") return name === object.metadata.name;
    return wanted.length > 0 && wanted.every(([key, value]) => labels[key] === value);
  }
  return services.filter((service) => service.namespace === object.metadata.namespace && leads(service));
}

/** A URL opens in a new tab; any other address is text. @param {string} href */
export const addressLink = (href) =>
  /^https?:\/\//.test(href)
    ? element("a", { href, target: "_blank", rel: "noreferrer" }, href, " ", icon("outside"))
    : code(href);

/** An object's addresses outside the cluster. @param {Service[]} services */
export const addressLinks = (object, services) =>
  [...new Set(leadingTo(object, services).flatMap(({ outside }) => outside))].map(addressLink);
