// A web service that responds with the path of the request.
addEventListener('fetch', (event) => {
  event.respondWith(new Response(`JavaScript at ${new URL(event.request.url).pathname}\n`));
});
