export const address = (page, parameters) => `${page}?${new URLSearchParams(parameters)}`;

export async function ask(path, parameters) {
  const reply = await fetch(address(`api/v1/${path}`, parameters));
  const answer = await reply.json();
  if (!reply.ok) throw new Error(answer.error);
  return answer;
}
