// A mock of the XML API of Google Cloud Storage, and of the token services of Google and Azure.
//
// Usage: node mock.mjs HTTP_PORT HTTPS_PORT CERTIFICATE KEY
//
// The mock enforces what Google documents: a token, a length and a matching CRC-32C for each write,
// parts of 5 MiB or more, one write a second to a name, and 404 for the delete of a missing object.
// Listings have small pages. The multipart requests are those of S3, so an S3 client may connect.
//
//   GET /_counts                        requests that the tests assert on
//   GET /_delay?seconds=N[&spaces]      delays the next completion of a segment, silently or not
import { createHash, createPublicKey, randomUUID, verify } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";

const [httpPort, httpsPort, certificate, keyFile] = process.argv.slice(2);
const MIN_PART_BYTES = 5 << 20;
const PAGE_KEYS = 100;
const GOOGLE_TOKEN = "google-token";
const privateKey = readFileSync(keyFile);

const buckets = new Map();
const counts = { started: 0, completed: 0, throttled: 0 };
let delay = null;

class ApiError extends Error {
  constructor(status, code) {
    super(code);
    this.status = status;
  }
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) crc = crc & 1 ? (crc >>> 1) ^ 0x82f63b78 : crc >>> 1;
  return crc;
});

function crc32c(bytes) {
  let crc = -1;
  for (let at = 0; at < bytes.length; at++) crc = CRC_TABLE[(crc ^ bytes[at]) & 255] ^ (crc >>> 8);
  const digest = Buffer.alloc(4);
  digest.writeInt32BE(~crc);
  return digest.toString("base64");
}

const element = (name, ...children) => `<${name}>${children.join("")}</${name}>`;
const stored = (bytes) => ({ bytes, etag: `"${createHash("md5").update(bytes).digest("hex")}"`, time: new Date() });
const json = (value) => ({ body: JSON.stringify(value) });

// Azurite checks the claims of a token, but not its signature.
function azureToken() {
  const now = Math.floor(Date.now() / 1000);
  const claims = { aud: "https://storage.azure.com", iss: "https://sts.windows.net/tenant/", iat: now - 60, nbf: now - 60, exp: now + 3600 };
  const parts = [{ alg: "HS256", typ: "JWT" }, claims, "unsigned"].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"));
  return json({ access_token: parts.join("."), expires_in: 3600, expires_on: String(claims.exp) });
}

// The token of the metadata server, a JWT that is signed with KEY, or any signature of S3.
function isAuthorized(url, headers) {
  const authorization = headers.authorization ?? "";
  if (authorization.startsWith("AWS4-") || url.searchParams.has("X-Amz-Signature")) return true;
  const token = authorization.replace("Bearer ", "");
  const [head, claims, signature] = token.split(".");
  if (!signature) return token === GOOGLE_TOKEN;
  return verify("sha256", Buffer.from(`${head}.${claims}`), createPublicKey(privateKey), Buffer.from(signature, "base64url"));
}

function throttle(bucket, key) {
  if (Date.now() - (bucket.written.get(key) ?? 0) < 1000) {
    if (key.includes("/probe/")) counts.throttled++;
    throw new ApiError(429, "SlowDown");
  }
  bucket.written.set(key, Date.now());
}

function list(bucket, query) {
  const prefix = query.get("prefix") ?? "";
  if (query.has("uploads")) {
    const uploads = [...bucket.uploads].filter(([, upload]) => upload.key.startsWith(prefix));
    const entries = uploads.map(([id, { key, time }]) =>
      element("Upload", element("Key", key), element("UploadId", id), element("Initiated", time.toISOString())),
    );
    return { body: element("ListMultipartUploadsResult", element("IsTruncated", false), ...entries) };
  }
  const after = query.get("continuation-token") ?? query.get("start-after") ?? "";
  const keys = [...bucket.objects.keys()].filter((key) => key.startsWith(prefix) && key > after).sort();
  const entries = keys.slice(0, PAGE_KEYS).map((key) => {
    const { bytes, etag, time } = bucket.objects.get(key);
    const fields = { Key: key, Size: bytes.length, ETag: etag, LastModified: time.toISOString() };
    return element("Contents", ...Object.entries(fields).map(([name, value]) => element(name, value)));
  });
  const next = keys.length > PAGE_KEYS ? element("NextContinuationToken", keys[PAGE_KEYS - 1]) : "";
  return { body: element("ListBucketResult", next, ...entries) };
}

function read(object, range) {
  const headers = { etag: object.etag, "last-modified": object.time.toUTCString() };
  const size = object.bytes.length;
  if (!range) return { headers, body: object.bytes };
  const [first, last] = range.replace("bytes=", "").split("-").map(Number);
  if (first >= size) throw new ApiError(416, "InvalidRange");
  const end = Math.min(last + 1, size);
  headers["content-range"] = `bytes ${first}-${end - 1}/${size}`;
  return { status: 206, headers, body: object.bytes.subarray(first, end) };
}

async function complete(bucket, id, document, response) {
  const { key, parts } = bucket.uploads.get(id);
  const listed = [...document.matchAll(/<Part>(.*?)<\/Part>/gs)].map(([, part], index, all) => {
    const found = parts.get(/<PartNumber>(\d+)</.exec(part)[1]);
    if (!found || !part.replaceAll("&quot;", '"').includes(found.etag)) throw new ApiError(400, "InvalidPart");
    if (found.bytes.length < MIN_PART_BYTES && index < all.length - 1) throw new ApiError(400, "InvalidArgument");
    return found.bytes;
  });
  if (key.endsWith(".log") && delay) {
    const { seconds, spaces } = delay;
    delay = null;
    for (let second = 0; second < seconds; second++) {
      if (spaces) response.write(" ");
      await sleep(1000);
    }
    // The client must have waited.
    if (response.destroyed) throw new ApiError(408, "RequestTimeout");
  }
  const object = stored(Buffer.concat(listed));
  bucket.objects.set(key, object);
  bucket.uploads.delete(id);
  if (key.endsWith(".log")) counts.completed++;
  return { body: element("CompleteMultipartUploadResult", element("ETag", object.etag)) };
}

async function serveObject(bucket, key, query, request, body, response) {
  const { method, headers } = request;
  const id = query.get("uploadId");
  const isGoogle = headers.authorization?.startsWith("Bearer ");
  if (id && !bucket.uploads.has(id)) throw new ApiError(404, "NoSuchUpload");
  if (headers["x-goog-hash"] && headers["x-goog-hash"] !== `crc32c=${crc32c(body)}`) throw new ApiError(400, "BadDigest");
  if (method === "POST" && query.has("uploads")) {
    const created = randomUUID();
    bucket.uploads.set(created, { key, parts: new Map(), time: new Date() });
    if (key.endsWith(".log")) counts.started++;
    return { body: element("InitiateMultipartUploadResult", element("UploadId", created)) };
  }
  if (id && method === "PUT") {
    const part = stored(body);
    bucket.uploads.get(id).parts.set(query.get("partNumber"), part);
    return { headers: { etag: part.etag } };
  }
  if (id && method === "DELETE") {
    bucket.uploads.delete(id);
    return { status: 204 };
  }
  const object = bucket.objects.get(key);
  if (!object && !["PUT", "POST"].includes(method)) throw new ApiError(404, "NoSuchKey");
  if (method === "GET" || method === "HEAD") return read(object, headers.range);
  const generation = headers["x-goog-if-generation-match"];
  if (generation === "0" && object) throw new ApiError(412, "PreconditionFailed");
  if (isGoogle) throttle(bucket, key);
  if (id) return complete(bucket, id, body.toString(), response);
  if (method === "DELETE") {
    bucket.objects.delete(key);
    return { status: 204 };
  }
  bucket.objects.set(key, stored(body));
  return { headers: { etag: bucket.objects.get(key).etag } };
}

async function serve(request, response) {
  const url = new URL(request.url, "http://mock");
  const { method, headers } = request;
  const query = url.searchParams;
  const body = Buffer.concat(await request.toArray());
  if (url.pathname === "/_counts") return json(counts);
  if (url.pathname === "/_delay") {
    delay = { seconds: Number(query.get("seconds")), spaces: query.has("spaces") };
    Object.assign(counts, { started: 0, completed: 0 });
    return {};
  }
  if (url.pathname.startsWith("/computeMetadata/") && headers["metadata-flavor"] === "Google") {
    return json({ access_token: GOOGLE_TOKEN, expires_in: 3600 });
  }
  if (url.pathname === "/identity" && headers.metadata === "true") return azureToken();
  if (url.pathname === "/tenant/oauth2/v2.0/token") {
    if (!/client_(secret|assertion)=valid(&|$)/.test(body.toString())) throw new ApiError(401, "invalid_client");
    return azureToken();
  }
  if (!isAuthorized(url, headers)) throw new ApiError(401, "AuthenticationRequired");
  if (["PUT", "POST"].includes(method) && !headers["content-length"]) throw new ApiError(411, "MissingContentLength");
  const [, name, ...path] = decodeURIComponent(url.pathname).split("/");
  const key = path.join("/");
  if (!key && method === "PUT") {
    if (buckets.has(name)) throw new ApiError(409, "BucketAlreadyOwnedByYou");
    if (headers.authorization && !headers["x-goog-project-id"]) throw new ApiError(400, "InvalidArgument");
    buckets.set(name, { objects: new Map(), uploads: new Map(), written: new Map() });
    return {};
  }
  const bucket = buckets.get(name);
  if (!bucket) throw new ApiError(404, "NoSuchBucket");
  if (key) return serveObject(bucket, key, query, request, body, response);
  if (method !== "GET") throw new ApiError(501, "NotImplemented");
  return list(bucket, query);
}

async function respond(request, response) {
  const result = await serve(request, response).catch((error) => {
    if (!(error instanceof ApiError)) console.error(error);
    return { status: error.status ?? 500, body: element("Error", element("Code", error.message)) };
  });
  const body = result.body ?? "";
  if (!response.headersSent) {
    response.writeHead(result.status ?? 200, { ...result.headers, "content-length": Buffer.byteLength(body) });
  }
  response.end(body);
}

http.createServer(respond).listen(httpPort, "127.0.0.1");
https.createServer({ cert: readFileSync(certificate), key: privateKey }, respond).listen(httpsPort, "127.0.0.1");
