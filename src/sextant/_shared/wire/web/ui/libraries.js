// Loads the libraries in `lib`, which the build has fetched.
import { element } from "./dom.js";

/** @param {string} name The package's name. @param {string} extension */
export const libraryUrl = (name, extension) =>
  new URL(`lib/${name.replace("@", "").replace("/", "-")}.${extension}`, import.meta.url).href;

/** @param {string} name @returns {Promise<any>} */
export async function library(name) {
  try {
    return await import(libraryUrl(name, "js"));
  } catch (cause) {
    const remedy = "If Sextant was installed with SEXTANT_WEB_LIBRARIES=0, install it again without that.";
    throw new Error(`The library ${name} could not be loaded. ${remedy}`, { cause });
  }
}

/** Adds a library's style sheet, and waits for it. @param {string} name */
export function libraryStyle(name, target = document) {
  return new Promise((resolve) => {
    target.head.append(
      element("link", { rel: "stylesheet", href: libraryUrl(name, "css"), onload: resolve, onerror: resolve }),
    );
  });
}
