// The probe in JavaScript, as far as the Fetch API reaches. The path selects what it does; probe.rs has the requests.

/** @param {number} milliseconds */
const sleep = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

/** @param {string} text */
const brief = (text) => (text.length > 100 ? `${text.length} bytes` : text);

/**
 * A body with a pause after its first part.
 * @param {string} first
 * @param {string | undefined} second Without it, the stream fails.
 */
function inParts(first, second) {
  const encoder = new TextEncoder();
  return new ReadableStream({
    async start(controller) {
      controller.enqueue(encoder.encode(first));
      await sleep(300);
      if (second === undefined) throw new Error('the stream fails');
      controller.enqueue(encoder.encode(second));
      controller.close();
    },
  });
}

/**
 * Sends the request that the headers describe.
 * @param {Headers} order
 */
async function send(order) {
  const url = `${order.get('x-scheme') ?? 'http'}://${order.get('x-authority')}${order.get('x-path')}`;
  const withBody = order.has('x-send') ? { method: 'POST', body: 'data' } : {};
  try {
    const response = await fetch(url, { headers: { 'x-own': '1' }, ...withBody });
    return `${response.status} ${JSON.stringify([...response.headers])} ${brief(await response.text())}`;
  } catch (error) {
    return String(error);
  }
}

/** @param {{request: Request, waitUntil(work: Promise<unknown>): void}} event */
async function answer(event) {
  const { request } = event;
  const order = new Headers(request.headers);
  switch (new URL(request.url).pathname) {
    case '/trap-early':
      throw new Error('the handler fails');
    case '/no-content':
      return new Response(null, { status: 204 });
    case '/headers':
      return new Response('tea', { status: 418, headers: [['set-cookie', 'a=1'], ['set-cookie', 'b=2']] });
    case '/length':
      return new Response('whole');
    case '/big':
      return new Response('x'.repeat(3 << 20));
    case '/stream':
      return new Response(inParts('first ', 'second'));
    case '/trap-late':
      return new Response(inParts('first ', undefined));
    case '/fetch':
      return new Response(await send(order));
    case '/fetch-afterwards':
      event.waitUntil(sleep(300).then(() => send(order)));
      return new Response('later');
    case '/fetch-twice':
      await send(order);
      await sleep(300);
      await send(order);
      return new Response('done');
    default:
      return new Response(`${request.method} ${request.url} ${JSON.stringify([...order])} ${brief(await request.text())}`);
  }
}

addEventListener('fetch', (event) => event.respondWith(answer(event)));
