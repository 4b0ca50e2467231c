// For a kernel whose workgroups are all dispatched at once.

fn first_group() -> vec3u {
    return vec3u();
}
