// The pages know the server through its HTTP API alone.

/** Returns the whole answer, with its warnings. Queries are posted, as they can be long. @param {AbortSignal} [signal] */
export async function request(path, parameters = {}, signal = undefined) {
  const form = new URLSearchParams(parameters);
  const reply = await ("query" in parameters
    ? fetch(`api/v1/${path}`, { method: "POST", body: form, signal })
    : fetch(`api/v1/${path}?${form}`, { signal }));
  if (!reply.headers.get("content-type")?.includes("json")) throw new Error(`${reply.status}: ${await reply.text()}`);
  const answer = await reply.json();
  if (answer.status !== "success") throw new Error(answer.error);
  return answer;
}

export const api = async (path, parameters, signal) => (await request(path, parameters, signal)).data;
