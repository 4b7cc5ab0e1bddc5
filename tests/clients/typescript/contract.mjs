// A `fetch` that compares requests and responses with /openapi.json. A field or a header that the document does not declare fails.

import { Ajv2020 } from 'ajv/dist/2020.js'

export const baseUrl = process.env.OTTLA_URL
export const api = await (await fetch(`${baseUrl}/openapi.json`)).json()
/** The operations that have succeeded, such as `GET /v1/topics/{topic}`. @type {Set<string>} */
export const covered = new Set()
/** @type {string[]} */
export const violations = []

/** The document leaves out the headers that concern the connection or a browser's security. */
const GENERIC_HEADERS = /^(connection|content-(length|type)|date|transfer-encoding|.+-policy|x-.+-options)$/
const ajv = new Ajv2020({ strict: false, validateFormats: false, validateSchema: false, allErrors: true, code: { optimize: false } })

/** @param {any} value @returns {any} */
function resolve(value) {
  if (!value?.$ref) return value
  const [, , kind, name] = value.$ref.split('/')
  return api.components[kind][name]
}

/** Returns a schema whose objects allow only their declared fields. The parts of an `allOf` are closed together.
 * @param {any} open @param {boolean} isPart @returns {any} */
function close(open, isPart = false) {
  const schema = { ...resolve(open) }
  for (const key of ['allOf', 'anyOf', 'oneOf']) {
    schema[key] &&= schema[key].map((/** @type {any} */ inner) => close(inner, key === 'allOf'))
  }
  for (const key of ['items', 'additionalProperties']) {
    if (typeof schema[key] === 'object') schema[key] = close(schema[key])
  }
  schema.properties &&= Object.fromEntries(Object.entries(schema.properties).map(([name, inner]) => [name, close(inner)]))
  if (!isPart && (schema.properties || schema.allOf)) schema.unevaluatedProperties = false
  return schema
}

/** @param {any} schema @param {unknown} value @returns {string[]} */
export function mismatches(schema, value) {
  const validate = ajv.compile(close(schema))
  validate(value)
  return (validate.errors ?? []).map((error) => `${error.instancePath} ${error.message} ${JSON.stringify(error.params)}`)
}

/** @param {any} described @param {Request | Response} message @returns {Promise<string[]>} */
async function checkBody(described, message) {
  const type = message.headers.get('content-type')?.split(';')[0]
  if (!type) return described?.required ? ['the body is required'] : []
  const content = described?.content?.[type]
  if (!content) return [`undeclared media type ${type}`]
  return /[/+]json$/.test(type) ? mismatches(content.schema, await message.clone().json()) : []
}

/** @param {Request} request @returns {Promise<Response>} */
export async function checkedFetch(request) {
  const { pathname } = new URL(request.url)
  // A literal segment sorts before a parameter, and takes precedence.
  const route = Object.keys(api.paths).sort().find((path) => new RegExp(`^${path.replace(/{\w+}/g, '[^/]+')}$`).test(pathname))
  const operation = api.paths[route ?? pathname][request.method.toLowerCase()]
  const found = (await checkBody(operation.requestBody, request)).map((text) => `request: ${text}`)
  const response = await fetch(request)
  const described = resolve(operation.responses[response.status])
  if (!described) found.push('undeclared status')
  found.push(...(await checkBody(described, response)))
  const headers = Object.keys(described?.headers ?? {}).map((name) => name.toLowerCase())
  response.headers.forEach((_, name) => {
    if (!headers.includes(name) && !GENERIC_HEADERS.test(name)) found.push(`undeclared header ${name}`)
  })
  violations.push(...found.map((text) => `${request.method} ${route} (${response.status}): ${text}`))
  if (response.ok) covered.add(`${request.method} ${route}`)
  return response
}
