/**
 * Reads a response with one JSON value a line. Yields the values of each piece that arrives.
 * @param {Response} response
 * @returns {AsyncGenerator<any[]>}
 */
export async function* jsonLines(response) {
  if (!response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = (rest + piece.value).split("\n");
    rest = lines.pop() ?? "";
    yield lines.filter(Boolean).map((line) => JSON.parse(line));
  }
}
